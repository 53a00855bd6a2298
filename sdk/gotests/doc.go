// Package gotests holds no code. The packages below it test the Go SDK with a server or a database.
//
// They belong to the root module, because an application's "go mod tidy" loads the tests of the packages
// that it imports. Inside the SDK's module, they would add their requirements to every application.
//
// Some use a package's whitebox.go, which plays the part of an export_test.go. They need "-tags whitebox",
// which the Makefile sets.
package gotests
