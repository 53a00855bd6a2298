// Package storecmd implements the commands that work on a store directly,
// without a server, such as `warifu migrate`, `warifu backup` and
// `warifu conformance`.
package storecmd
