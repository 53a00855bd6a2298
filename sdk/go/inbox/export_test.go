package inbox

// Statement is one of PostgreSQL, for tests.
func Statement(name string) string {
	return table.ReadStatement("sql/postgres/queries/" + name + ".sql")
}
