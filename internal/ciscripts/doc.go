// Package ciscripts tests the scripts in .ci and the test tiers. Go ignores a directory whose name
// starts with a dot.
package ciscripts
