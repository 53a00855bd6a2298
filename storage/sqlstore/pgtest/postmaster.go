package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// Startup limits. readyWait allows for crash recovery on a busy machine.
const (
	initWait    = 2 * time.Minute
	readyWait   = 2 * time.Minute
	pingTimeout = 5 * time.Second // for one connection and its query

	portTries = 20
	logLines  = 20 // log lines to include in errors
	logBytes  = 8 << 10
)

// Ports are chosen below the ephemeral range, which starts at 32768. Otherwise a client that
// reconnects while the server is down could be given the server's port and connect to itself.
const (
	portMin = 12000
	portMax = 32000
)

// Test databases use ICU's en-US collation, where "a" sorts before "B". This exposes a schema that
// relies on byte order without declaring it. The system locale cannot provide that order: C.UTF-8
// sorts by bytes, and en_US is often not installed.
const (
	systemLocale = "C.UTF-8"
	icuLocale    = "en-US"
)

var errPortTaken = errors.New("the port is taken")

// postmaster is PostgreSQL's main process. Each restart of the server creates a new one.
type postmaster struct {
	cmd    *exec.Cmd
	log    *os.File
	from   int64         // log offset at which this process's output starts
	exited chan struct{} // closed once cmd.ProcessState is set
}

func (s *Server) create(ctx context.Context) error {
	if err := s.initCluster(ctx); err != nil {
		return err
	}
	if err := s.writeAuthRules("host" + passwordUsers + "scram-sha-256"); err != nil {
		return err
	}
	if err := s.startOnFreePort(ctx); err != nil {
		return err
	}
	return s.execIn(ctx, "postgres", "CREATE DATABASE "+role)
}

func (s *Server) startOnFreePort(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	err := errPortTaken
	for tries := 0; errors.Is(err, errPortTaken) && tries < portTries; tries++ {
		if s.port, err = s.freePort(ctx); err == nil {
			err = s.start(ctx)
		}
	}
	return err
}

func (s *Server) initdb(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, initWait)
	defer cancel()
	args := []string{
		"-D", s.dataDir(), "-U", role, "-A", "trust", "-E", "UTF8",
		"--locale=" + systemLocale, "--locale-provider=icu", "--icu-locale=" + icuLocale,
	}
	if !s.cfg.Durable {
		args = append(args, "--no-sync")
	}
	output, err := s.account.command(ctx, s.dataDir(), s.programs.initdb, args...).CombinedOutput()
	if err != nil {
		return fmt.Errorf("initdb: %w; output:\n%s", err, lastLines(output))
	}
	return nil
}

// start launches the server and waits until it is ready. On failure it leaves no process running.
// The caller holds s.mu.
func (s *Server) start(ctx context.Context) error {
	main, err := s.launch(ctx)
	if err != nil {
		return fmt.Errorf("start the server: %w", err)
	}
	s.mu.main, s.mu.paused = main, false
	err = s.awaitReady(ctx, main)
	if err == nil {
		return nil
	}
	if output := main.logTail(); strings.Contains(output, "Address already in use") {
		err = fmt.Errorf("%w: %w", errPortTaken, err)
	}
	select {
	case <-main.exited: // err already reports the exit
		s.mu.main = nil
		err = errors.Join(err, main.log.Close())
	default:
		err = errors.Join(err, s.shutdownLocked(syscall.SIGQUIT))
	}
	return fmt.Errorf("start the server on port %d: %w", s.port, err)
}

func (s *Server) launch(ctx context.Context) (*postmaster, error) {
	log, err := os.OpenFile(s.logFile(), os.O_CREATE|os.O_APPEND|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	main := &postmaster{log: log, exited: make(chan struct{})}
	if main.from, err = log.Seek(0, io.SeekEnd); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	// The server must outlive ctx.
	main.cmd = s.account.command(context.WithoutCancel(ctx), s.dataDir(), s.programs.postgres, s.args()...)
	main.cmd.Stdout, main.cmd.Stderr = log, log
	if err := main.cmd.Start(); err != nil {
		return nil, errors.Join(err, log.Close())
	}
	go func() {
		defer close(main.exited)
		_ = main.cmd.Wait() // its result is in ProcessState too
	}()
	return main, nil
}

// args returns the server's arguments. Later settings override earlier ones.
func (s *Server) args() []string {
	settings := []string{
		"listen_addresses=127.0.0.1", "port=" + strconv.Itoa(s.port),
		// Disable Unix sockets, because temporary paths can exceed their 107-byte limit.
		"unix_socket_directories=",
		"max_connections=200",
	}
	if s.cfg.Durable {
		settings = append(settings, "fsync=on", "synchronous_commit=on", "shared_buffers=256MB")
	} else {
		settings = append(settings, "fsync=off", "synchronous_commit=off", "full_page_writes=off", "shared_buffers=64MB")
	}
	var overrides []string
	for name, value := range s.cfg.Settings {
		overrides = append(overrides, name+"="+value)
	}
	slices.Sort(overrides)
	args := []string{"-D", s.dataDir()}
	for _, setting := range append(settings, overrides...) {
		args = append(args, "-c", setting)
	}
	return args
}

func (s *Server) awaitReady(ctx context.Context, main *postmaster) error {
	ctx, cancel := context.WithTimeout(ctx, readyWait)
	defer cancel()
	exited := false
	err := poll.Until(ctx, func() error {
		select {
		case <-main.exited:
			exited = true
			return nil
		default:
			return s.ping(ctx)
		}
	})
	switch {
	case exited:
		return fmt.Errorf("it ended: %s", main.exitReport())
	case err != nil:
		return fmt.Errorf("it does not answer: %w; its log ends with:\n%s", err, main.logTail())
	}
	return nil
}

// ping checks that this server, and not another one on the same port, responds to a query.
func (s *Server) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	conn, err := pgx.Connect(ctx, s.url("postgres", nil))
	if err != nil {
		return err
	}
	var data string
	err = conn.QueryRow(ctx, "SHOW data_directory").Scan(&data)
	if err == nil && data != s.dataDir() {
		err = fmt.Errorf("the server on this port keeps its data in %s", data)
	}
	return errors.Join(err, conn.Close(ctx))
}

// freePort returns a port that was free a moment ago.
func freePort(ctx context.Context) (int, error) {
	var config net.ListenConfig
	var err error
	for range portTries {
		port := portMin + rand.IntN(portMax-portMin)
		var l net.Listener
		if l, err = config.Listen(ctx, "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err == nil {
			return port, l.Close()
		}
	}
	return 0, fmt.Errorf("find a free port: %w", err)
}

// exitReport returns the exit status and the end of the log. The process must have exited.
func (pm *postmaster) exitReport() string {
	return fmt.Sprintf("%v; its log ends with:\n%s", pm.cmd.ProcessState, pm.logTail())
}

func (pm *postmaster) logTail() string {
	info, err := pm.log.Stat()
	if err != nil {
		return err.Error()
	}
	from := max(pm.from, info.Size()-logBytes)
	output := make([]byte, info.Size()-from)
	n, _ := pm.log.ReadAt(output, from) // a short read is acceptable
	return lastLines(output[:n])
}

func lastLines(output []byte) string {
	lines := bytes.Split(bytes.TrimSpace(output), []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-logLines):], []byte("\n")))
}
