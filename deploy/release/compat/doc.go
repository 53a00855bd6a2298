// Package compat checks that programs written against the released commit
// (deploy/release/released) keep working with the working tree: the Go API, the
// protobuf API, HTTP routes, commands, flags, settings and installation.
// The upgrade tests in cmd/warifu/reliability cover stored data.
//
// Run it with `make compat-check`. WARIFU_BINARY names a prebuilt current binary.
// It is a separate module so that the product does not depend on apidiff.
package compat
