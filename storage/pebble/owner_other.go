//go:build !unix

package pebble

func otherOwner(string) *owner { return nil }
