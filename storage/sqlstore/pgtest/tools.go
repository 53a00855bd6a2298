package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Run runs one of PostgreSQL's programs, such as pg_dump, with the given standard input, and
// returns its standard output. For an external server, it uses the local installation's program.
func (s *Server) Run(ctx context.Context, input []byte, program string, args ...string) ([]byte, error) {
	found := s.programs
	if s.external != nil {
		var err error
		if found, err = findPrograms(ctx, debianBinDirs, exec.LookPath); err != nil {
			return nil, err
		}
	}
	var stderr bytes.Buffer
	cmd := s.account.command(ctx, s.dir, filepath.Join(filepath.Dir(found.postgres), program), args...)
	cmd.Stdin, cmd.Stderr = bytes.NewReader(input), &stderr
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w; output:\n%s", program, err, lastLines(append(output, stderr.Bytes()...)))
	}
	return output, nil
}

// Upgrade stops the server, moves its data to a new cluster of the same version with pg_upgrade,
// and starts that cluster on the same port.
func (s *Server) Upgrade(ctx context.Context) error {
	old := filepath.Join(s.dir, s.uniqueName("old"))
	if err := s.Stop(); err != nil {
		return err
	}
	if err := errors.Join(os.Rename(s.dataDir(), old), os.Mkdir(s.dataDir(), 0o700), s.account.chown(s.dataDir())); err != nil {
		return fmt.Errorf("upgrade: %w", err)
	}
	if err := s.initdb(ctx); err != nil {
		return err
	}
	const fast = "-c fsync=off"
	_, err := s.Run(ctx, nil, "pg_upgrade", "--link", "--no-sync", "-o", fast, "-O", fast, "-U", role,
		"-b", filepath.Dir(s.programs.postgres), "-d", old, "-D", s.dataDir())
	if err != nil {
		return err
	}
	return s.Start()
}
