package subprocess

import (
	"context"
	"os/exec"
)

// Dev is a `warifu dev` server that is ready for requests.
type Dev struct {
	*Process
	URL, Key string
}

// DevCommand returns `warifu dev` on a free loopback port, with its data in dataDir. A --listen in
// flags overrides the port.
func DevCommand(binary, dataDir string, flags ...string) *exec.Cmd {
	return Command(binary, append([]string{"dev", "--listen", "127.0.0.1:0", "--data", dataDir}, flags...)...)
}

// StartDev starts a `warifu dev` command, such as [DevCommand], and waits until it is ready.
func StartDev(ctx context.Context, cmd *exec.Cmd) (*Dev, error) {
	p, err := Start(cmd)
	if err != nil {
		return nil, err
	}
	d, err := awaitDev(ctx, p)
	if err != nil {
		p.Kill()
	}
	return d, err
}

// awaitDev reads the startup message, which the server prints once it is ready.
func awaitDev(ctx context.Context, p *Process) (*Dev, error) {
	if _, err := p.AwaitOutput(ctx, `Stop with Ctrl-C.*\n`); err != nil {
		return nil, err
	}
	url, err := p.AwaitOutput(ctx, `listens on (\S+)`)
	if err != nil {
		return nil, err
	}
	key, err := p.AwaitOutput(ctx, `API key +(\S+)`)
	if err != nil {
		return nil, err
	}
	return &Dev{Process: p, URL: url, Key: key}, nil
}

// ClientEnv returns the variables that point a client at the server.
func (d *Dev) ClientEnv() []string {
	return []string{"WARIFU_URL=" + d.URL, "WARIFU_API_KEY=" + d.Key}
}
