// Package input parses values and files as people write them. Flags, environment variables, the
// configuration, files for `warifu apply`, proxy routes and load test scenarios all use it, so that
// a spelling accepted in one place is accepted in the others. docs/input.md lists the accepted
// forms.
package input
