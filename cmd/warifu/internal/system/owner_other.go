//go:build !unix

package system

import (
	"io/fs"
	"os"
)

// keepOwner does nothing where a new file takes its permissions from the directory.
func keepOwner(*os.File, fs.FileInfo) error { return nil }
