// Package compat checks that programs that follow the last release's user documentation keep working
// with the working tree. The file deploy/release/released names that release's commit, and
// deploy/release/breaks lists the accepted breaks. The checks cover the Go SDK, the wire protocol,
// HTTP routes, commands, flags, settings, installation from a checkout and macOS.
// The upgrade tests in cmd/warifu/reliability cover stored data.
//
// Run it with `make compat-check`.
// This package is a separate module so that the product does not depend on apidiff.
package compat
