package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
	"github.com/warifu/warifu/storage/claim"
)

// commandStore runs commands on one store.
type commandStore struct {
	name      string
	data, url string   // url is empty for the embedded store
	home      *fixture // its directory holds the commands' files
	server    *fixture
	target    *target
	vars      map[string]string
}

func (f *fixture) newCommandStore(store *preloadedStore, webhook string) (*commandStore, error) {
	home := f.nested()
	home.dir = f.subdir(unsafeFileChars.ReplaceAllString(store.name, "-"))
	s := &commandStore{name: store.name, data: filepath.Join(home.dir, "data"), url: store.url, home: home, server: home.nested()}
	f.cleanups = append(f.cleanups, s.stop)
	kek := filepath.Join(home.dir, "kek")
	s.vars = map[string]string{
		"{dir}": home.dir, "{store}": store.url, "{kek}": "bench=" + kek, "{hook}": webhook,
		"{full}": consumer, "{why}": "--reason benchmark --yes",
	}
	if store.url == "" {
		s.vars["{store}"] = "pebble:" + s.data
		if err := linkTree(store.dir, s.data); err != nil {
			return nil, err
		}
	}
	secret := make([]byte, 32)
	_, _ = rand.Read(secret) // it never fails
	return s, os.WriteFile(kek, hex.AppendEncode(nil, secret), 0o600)
}

// start starts a server, and leaves claims in doubt for the given number of rounds.
func (s *commandStore) start(ctx context.Context, rounds int) (err error) {
	flags := "--journal {dir}/journal --seal-key-files {kek} --tenant-webhook-allow-hosts " + strings.TrimPrefix(s.vars["{hook}"], "http://")
	if s.url == "" {
		flags += " --data {dir}/data --backup-dir {dir}/backups"
	} else {
		s.data = filepath.Join(s.server.dir, "warifu-data") // for the API keys
		flags += " --store {store}"
	}
	if s.target, err = s.server.startDev(ctx, s.expand(flags)...); err != nil {
		return err
	}
	if err := s.leaveInDoubt(ctx, rounds); err != nil {
		return err
	}
	_, err = s.run(ctx, &operatorCommand{line: "claims list --consumer {full} --limit 1 -o json", save: "{id}", field: "eventId"})
	return err
}

func (s *commandStore) leaveInDoubt(ctx context.Context, rounds int) (err error) {
	client, err := warifu.New(s.target.url, warifu.WithAPIKey(s.target.key))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	for round := 1; round <= rounds; round++ {
		for _, name := range claimsToResolve {
			event := warifu.Event{Consumer: "loadtest-hold", ID: fmt.Sprintf("%d-%s", round, name)}
			if _, err := client.Claim(ctx, event, warifu.WithLease(claim.LeaseMin)); err != nil {
				return err
			}
		}
	}
	return backoff.Sleep(ctx, claim.LeaseMin)
}

func (s *commandStore) stop() error {
	err := s.server.close()
	s.server.cleanups, s.target = nil, nil
	return err
}

// expand splits a line into words and replaces its variables. Only {why} becomes several words.
func (s *commandStore) expand(line string) []string {
	words := strings.Fields(strings.ReplaceAll(line, "{why}", s.vars["{why}"]))
	for i := range words {
		for name, value := range s.vars {
			words[i] = strings.ReplaceAll(words[i], name, value)
		}
	}
	return words
}

type commandResult struct {
	took    time.Duration
	advised bool // it showed progress, and said how to go on
}

func (s *commandStore) run(ctx context.Context, c *operatorCommand) (r commandResult, err error) {
	var env []string
	var key string
	if s.target != nil {
		if key = s.target.key; c.platform {
			text, err := os.ReadFile(filepath.Join(s.data, "dev-platform.key"))
			if err != nil {
				return r, err
			}
			key = strings.TrimSpace(string(text))
		}
		env = []string{"WARIFU_URL=" + s.target.url, "WARIFU_API_KEY=" + key}
	}
	args := s.expand(c.line)
	if strings.HasPrefix(c.line, "/") {
		return s.post(ctx, key, args[0], args[1])
	}
	r, stdout, stderr, err := s.execute(ctx, c, env, args)
	if err != nil {
		return r, err
	}
	if token := resumePattern.FindStringSubmatch(stderr); token != nil {
		if _, _, _, err := s.execute(ctx, c, env, append(args, token[1])); err != nil {
			return r, fmt.Errorf("resume: %w", err)
		}
	}
	return r, s.save(c, stdout)
}

var (
	progressPattern = regexp.MustCompile(`\(\d\w*s\)$|^(copying|verifying): \d+ records`)
	advicePattern   = regexp.MustCompile(`(?m)^(interrupted \(.*\)|this takes a while.*); \S`)
	resumePattern   = regexp.MustCompile(`(?m)^interrupted .*(--resume-from=\S+)`)
)

// interruptAfter is how long a command runs before a progress line makes the benchmark interrupt it.
const interruptAfter = 2 * time.Second

func (s *commandStore) execute(ctx context.Context, c *operatorCommand, env, args []string) (r commandResult, stdout []byte, stderr string, err error) {
	cmd := exec.CommandContext(ctx, s.home.program, args...)
	cmd.Dir, cmd.Env = s.home.dir, subprocess.Environ(env...)
	var out bytes.Buffer
	if c.save != "" {
		cmd.Stdout = &out
	}
	lines, err := cmd.StderrPipe()
	if err != nil {
		return r, nil, "", err
	}
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return r, nil, "", err
	}
	var progressed, interrupted bool
	var text strings.Builder
	for scanner := bufio.NewScanner(lines); scanner.Scan(); {
		text.WriteString(scanner.Text() + "\n")
		if !progressPattern.MatchString(scanner.Text()) {
			continue
		}
		if progressed = true; c.long && !c.toTheEnd && !interrupted && time.Since(began) >= interruptAfter {
			interrupted = cmd.Process.Signal(os.Interrupt) == nil
		}
	}
	err = cmd.Wait()
	r = commandResult{took: time.Since(began), advised: progressed && advicePattern.MatchString(text.String())}
	if code := cmd.ProcessState.ExitCode(); err != nil && code != c.code && !(interrupted && code == -1) {
		return r, nil, "", fmt.Errorf("%w: %s", err, &text)
	}
	return r, out.Bytes(), text.String(), nil
}

// save sets the command's variable to a field of its output, or to a file with all of it.
func (s *commandStore) save(c *operatorCommand, stdout []byte) error {
	if c.save == "" {
		return nil
	}
	if c.field == "" {
		s.vars[c.save] = filepath.Join(s.home.dir, "output")
		return os.WriteFile(s.vars[c.save], stdout, 0o600)
	}
	if s.vars[c.save] = matchOf(regexp.MustCompile(`"` + c.field + `": "([^"]+)"`))(stdout); s.vars[c.save] == "" {
		return fmt.Errorf("the output has no field %s", c.field)
	}
	return nil
}

func (s *commandStore) post(ctx context.Context, key, path, body string) (r commandResult, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.target.url+"/warifu.v1."+path[1:], strings.NewReader(body))
	if err != nil {
		return r, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
	req.Close = true
	began := time.Now()
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return r, err
	}
	text, err := io.ReadAll(res.Body)
	if res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", res.Status, text)
	}
	return commandResult{took: time.Since(began)}, errors.Join(err, res.Body.Close())
}
