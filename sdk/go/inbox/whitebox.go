//go:build whitebox

package inbox

// Statement returns the named PostgreSQL statement. It is for the tests in sdk/go/tests/inbox,
// which are in another module because they need database drivers.
func Statement(name string) string {
	return table.ReadStatement("sql/postgres/queries/" + name + ".sql")
}
