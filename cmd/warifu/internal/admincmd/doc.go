// Package admincmd implements the commands that administer a running server
// through its API, such as `warifu tenants`, `warifu claims` and `warifu apply`.
// Its tests are in package cli.
package admincmd
