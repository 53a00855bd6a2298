// Package dialect checks the SQL of storage/sqlstore against CockroachDB's grammar.
// It contains only tests.
//
// The build environment has no CockroachDB server, so the tests run its parser on
// every *.sql file except *.postgres.sql. The rules_*_test.go files catch statements
// that parse, but that CockroachDB rejects or treats differently. The root module
// tests the same files on PostgreSQL. Only `warifu conformance` against a cluster
// shows that they run on CockroachDB.
//
// # Why this is a separate module
//
// The LICENSE and README of github.com/cockroachdb/cockroachdb-parser state Apache
// 2.0, but most of its file headers name the CockroachDB Software License. They look
// like leftovers from the server's repository, but we found no confirmation. Therefore:
//
//   - Only _test.go files use the parser.
//   - Only this module requires it, so the product depends on neither it nor its
//     fifty dependencies.
//   - This module and the root module do not import each other. The tests read the
//     SQL files by relative path.
//   - Deleting this directory and its Makefile line does not affect the product.
//
// # Running the tests
//
// Run `make sql-check`, or `go test -count=1 ./...` here. -count=1 is required,
// because Go's test cache ignores files outside the module. The first build takes minutes.
package dialect
