package inbox

// Statement returns the named PostgreSQL statement.
func Statement(name string) string {
	return table.ReadStatement("sql/postgres/queries/" + name + ".sql")
}
