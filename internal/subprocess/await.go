package subprocess

import (
	"context"
	"fmt"
	"net"
	"regexp"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Await polls until done returns true. It fails as soon as the process has exited, or when ctx ends
// or [poll.Timeout] passes. The error reads "wait for NAME WHAT" and quotes the output.
func (p *Process) Await(ctx context.Context, what string, done func() bool) error {
	var met bool
	err := poll.UntilTrue(ctx, func() bool {
		exited := p.Exited() // read first, so that done sees the last output
		met = done()
		return met || exited
	})
	if err != nil {
		return fmt.Errorf("wait for %s %s: %w; output:\n%s", p.name, what, err, p.Tail())
	}
	if !met {
		return fmt.Errorf("wait for %s %s: it exited (%v); output:\n%s", p.name, what, p.State(), p.Tail())
	}
	return nil
}

// AwaitOutput waits until standard output or standard error matches the regular expression. It
// returns the last group of the first match, or the whole match if there is no group.
func (p *Process) AwaitOutput(ctx context.Context, pattern string) (string, error) {
	re, err := regexp.Compile(pattern)
	if err != nil {
		return "", fmt.Errorf("wait for the output of %s: %w", p.name, err)
	}
	var match []string
	err = p.Await(ctx, "to print "+pattern, func() bool {
		if match = re.FindStringSubmatch(p.Stdout()); match == nil {
			match = re.FindStringSubmatch(p.Stderr())
		}
		return match != nil
	})
	if err != nil {
		return "", err
	}
	return match[len(match)-1], nil
}

// AwaitTCP waits until address accepts connections.
func (p *Process) AwaitTCP(ctx context.Context, address string) error {
	return p.Await(ctx, "to listen on "+address, func() bool {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		return err == nil && conn.Close() == nil
	})
}

// AwaitExit waits until the process exits, ctx ends or [poll.Timeout] passes.
func (p *Process) AwaitExit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, poll.Timeout)
	defer cancel()
	select {
	case <-p.done:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for %s to exit: %w; output:\n%s", p.name, ctx.Err(), p.Tail())
	}
}
