package local

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// Warifu is a `warifu dev` server.
type Warifu struct {
	Process
	URL, Key string
}

// StartWarifu starts a server that keeps its data in dir.
func StartWarifu(ctx context.Context, binary, dir string) (*Warifu, error) {
	address, data := "127.0.0.1:"+FreePort(ctx), filepath.Join(dir, "warifu")
	w := &Warifu{URL: "http://" + address, Process: Process{Args: []string{binary, "dev", "--listen", address, "--data", data}, Log: data + ".log"}}
	if err := w.Restart(ctx); err != nil {
		return nil, err
	}
	key, err := os.ReadFile(filepath.Join(data, "dev.key"))
	if err != nil {
		w.Kill()
		return nil, err
	}
	w.Key = strings.TrimSpace(string(key))
	return w, nil
}

// Restart starts the server on its existing data and waits until it is ready.
func (w *Warifu) Restart(ctx context.Context) error {
	if err := w.Serve(ctx, strings.TrimPrefix(w.URL, "http://")); err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, w.URL+"/readyz", nil)
	if err != nil {
		return err
	}
	return Await(ctx, func() bool {
		res, err := http.DefaultClient.Do(req)
		return err == nil && res.Body.Close() == nil && res.StatusCode == http.StatusOK
	})
}

// ClientEnv is the environment that points a client at the server.
func (w *Warifu) ClientEnv() []string {
	return []string{"WARIFU_URL=" + w.URL, "WARIFU_API_KEY=" + w.Key}
}

// Declare runs `warifu consumers put`.
func (w *Warifu) Declare(ctx context.Context, consumer string, flags ...string) error {
	args := append([]string{"consumers", "put", consumer, "--reason", "set-up", "--yes", "--timeout", "1m"}, flags...)
	cmd := exec.CommandContext(ctx, w.Args[0], args...) //nolint:gosec // the server's own binary
	cmd.Env = environ(w.ClientEnv())
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("declare %s: %w\n%s", consumer, err, out)
	}
	return nil
}
