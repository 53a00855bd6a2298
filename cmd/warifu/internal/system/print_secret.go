package system

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

// PrintSecret writes render's output, which holds a secret that cannot be read again, to stdout. If
// that fails, it returns the error of RescueSecret. The secret may be empty, as in a dry run.
func (s *System) PrintSecret(secret, recovery string, render func(io.Writer) error) error {
	broken := make(chan os.Signal, 1)
	signal.Notify(broken, syscall.SIGPIPE) // otherwise a closed pipe ends the process
	defer signal.Stop(broken)
	var text bytes.Buffer // one write, because a reader such as head may stop after the secret
	err := render(&text)
	if err == nil {
		_, err = s.Stdout.Write(text.Bytes())
	}
	if err == nil || secret == "" {
		return err
	}
	return s.RescueSecret(secret, recovery, err)
}

// RescueSecret saves a secret whose delivery failed with cause to a private temporary file. Stderr
// would not be safe, because it is often logged. The error names the file, or else gives recovery.
func (s *System) RescueSecret(secret, recovery string, cause error) error {
	f, err := os.CreateTemp(cmp.Or(s.Env("TMPDIR"), os.TempDir()), "warifu-secret-*") // created with mode 0600
	if err == nil {
		_, err = f.WriteString(secret + "\n")
		if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
			return fmt.Errorf("%w\nthe change was applied, and the new secret is in %s, which only you can read; move it to a safe place", cause, f.Name())
		}
		err = errors.Join(err, os.Remove(f.Name()))
	}
	return fmt.Errorf("%w\nthe change was applied, but the new secret is lost, because a temporary file failed too: %w\n%s", cause, err, recovery)
}
