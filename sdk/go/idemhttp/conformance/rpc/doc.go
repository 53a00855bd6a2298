// Package rpc tests the RPC interceptors with every pair of client and server library.
package rpc
