//go:build !linux && !darwin

package pebble

func identify(int) (fileID, error) { return fileID{}, nil }
