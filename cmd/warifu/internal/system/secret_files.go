package system

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/input"
)

// secretBytesMax stops a wrong path, such as a device, from filling the memory.
const secretBytesMax = 1 << 20

// ReadSecretFile reads a one-line secret. See input.Secret for the encodings.
func ReadSecretFile(path string) (string, error) {
	b, err := input.ReadFile(path, secretBytesMax)
	if err != nil {
		return "", fmt.Errorf("read secret: %w", err)
	}
	secret, err := input.Secret(b)
	if err != nil {
		return "", fmt.Errorf("read secret: %s: %w, and write a random key in hexadecimal", path, err)
	}
	return secret, nil
}

// WriteSecretFile writes a secret atomically, with mode 0600. It returns
// fs.ErrExist instead of replacing an existing file.
func WriteSecretFile(path, text string) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("save the secret: %w", err)
	}
	f, err := os.CreateTemp(filepath.Dir(path), ".new-*") // created with mode 0600
	if err != nil {
		return fmt.Errorf("save the secret: %w", err)
	}
	return finishSecretFile(f, path, text, renameNoReplace)
}

// finishSecretFile writes a temporary file and moves it to path.
func finishSecretFile(f *os.File, path, text string, rename func(from, to string) error) error {
	_, err := f.WriteString(text + "\n")
	err = errors.Join(err, f.Sync(), f.Close())
	if err == nil {
		err = rename(f.Name(), path)
	} else {
		err = errors.Join(err, os.Remove(f.Name()))
	}
	if err != nil {
		return fmt.Errorf("save the secret: %w", err)
	}
	return nil
}

// renameNoReplace renames a file, or returns fs.ErrExist if the target exists. On file systems
// without hard links, it falls back to a plain rename, which does replace.
func renameNoReplace(from, to string) error {
	err := os.Link(from, to)
	if err != nil && !errors.Is(err, fs.ErrExist) {
		return os.Rename(from, to)
	}
	return errors.Join(err, os.Remove(from))
}

// PrepareKeyDir creates the directory for new API key files (the --keys flag) and checks that it is
// writable. Call it before creating a key, because the server returns the secret only once.
func PrepareKeyDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return exit.With(exit.Usage, fmt.Errorf("--keys: %w", err))
	}
	return CheckKeyDir(dir)
}

// CheckKeyDir is PrepareKeyDir for a dry run. It tests the nearest existing parent of a missing
// directory.
func CheckKeyDir(dir string) error {
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err := os.Lstat(dir); !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	probe, err := os.CreateTemp(dir, ".probe-*")
	if err != nil {
		return exit.With(exit.Usage, fmt.Errorf("--keys: %w", err))
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}
