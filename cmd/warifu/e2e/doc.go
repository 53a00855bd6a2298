// Package e2e tests the warifu program as a whole: servers in real processes,
// signals and crashes, SQL stores, and the commands and code in the
// documentation.
//
// The test binary runs itself as the program, so the race detector covers it. Commands
// run in the test's own process unless the test is about the process.
package e2e
