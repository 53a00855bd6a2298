// Package conformance tests the GORM and sqlc recipes of docs/build/inbox.md and
// docs/reference/orms.md on PostgreSQL. It also runs the Java of docs/build/sql-inbox.md beside
// a Go worker.
// It is a separate module, so that the SDK does not depend on GORM.
package conformance

//go:generate go run github.com/sqlc-dev/sqlc/cmd/sqlc@v1.31.1 generate
