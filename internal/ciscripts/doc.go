// Package ciscripts tests the scripts in .ci. Go ignores a directory whose name starts with a dot.
package ciscripts
