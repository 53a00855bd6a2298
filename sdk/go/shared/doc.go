// Package shared holds no code. The packages below it serve both the SDK and the server.
//
// They are not an API, and can change in any release. They would be internal, but Go hides an internal package
// from the server, and a module of their own would cost every application another requirement.
package shared
