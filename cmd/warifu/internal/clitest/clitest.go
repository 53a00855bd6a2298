// Package clitest holds the fixtures that the tests of cmd/warifu share:
// command outcomes, a certificate authority and PostgreSQL servers.
package clitest

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// WantNoPassword fails the test if the output contains any part of Password.
func (o Outcome) WantNoPassword(t *testing.T) {
	t.Helper()
	for _, form := range []string{Password, EscapedPassword, "s3cret", "halves"} {
		if strings.Contains(o.Stdout+o.Stderr, form) {
			t.Errorf("the output reveals the password: stdout %q, stderr %q", o.Stdout, o.Stderr)
		}
	}
}

// Timeout bounds one call in a test. It is long enough for a busy machine.
const Timeout = time.Minute

// Outcome is the output and exit code of a finished command.
type Outcome struct {
	Stdout, Stderr string
	Code           int
}

// Want fails the test unless the exit code matches and each stream contains the
// given text.
func (o Outcome) Want(t *testing.T, code int, stdout, stderr string) {
	t.Helper()
	if o.Code != code || !strings.Contains(o.Stdout, stdout) || !strings.Contains(o.Stderr, stderr) {
		t.Fatalf("got code %d, stdout %q, stderr %q;\nwant code %d, stdout with %q, stderr with %q",
			o.Code, o.Stdout, o.Stderr, code, stdout, stderr)
	}
}

// Decode parses the JSON output of a command that must have succeeded.
func (o Outcome) Decode(t *testing.T, into any) {
	t.Helper()
	o.Want(t, exit.OK, "", "")
	if err := json.Unmarshal([]byte(o.Stdout), into); err != nil {
		t.Fatalf("stdout %q is not the expected JSON: %v", o.Stdout, err)
	}
}

// RunInParallel runs at least n tests at once, for packages whose tests mostly wait for a
// lease or a timer. Call it from TestMain. An explicit -parallel is parsed later and overrides it.
func RunInParallel(n int) {
	if err := flag.Set("test.parallel", strconv.Itoa(max(runtime.GOMAXPROCS(0), n))); err != nil {
		panic(err)
	}
}

// Main runs the tests and then the cleanups, stops PostgreSQL and checks for leaked
// goroutines. It returns the exit code for TestMain.
func Main(m *testing.M, cleanups ...func()) int {
	code := m.Run()
	for _, cleanup := range cleanups {
		cleanup()
	}
	for _, err := range []error{fast.close(), durable.close(), goleak.Find()} {
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = max(code, 1)
		}
	}
	return code
}

// KeyedTenant is a file for `warifu apply` that declares three keys, one of them
// expired.
const KeyedTenant = `
tenants:
  - name: shop
    keys:
      - {name: workers, scopes: [read, claim, read], consumer_prefix: orders}
      - {name: lead, scopes: ["admin:tenant"], expires: 2999-01-01T00:00:00.123456789+02:00}
      - {name: intern, scopes: [read], expires: 2001-01-01}
`

// SecretSHA256 is the key hash in TenantYAML.
const SecretSHA256 = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"

// TenantYAML is a configuration file with one tenant, one key and one consumer.
const TenantYAML = `
tenants:
  - id: 7
    name: shop
    strict: true
    default: {redelivery_window: 1h}
    keys:
      - id: "k"
        secret_sha256: "` + SecretSHA256 + `"
        scopes: [claim]
        expires_at: 2027-01-31T00:00:00Z
    consumers:
      - name: inventory
        labels: [stock, loadtest]
        on_lease_loss: HOLD
        redelivery_window: 4h
        retention: 1d
        lease_default: 10s
        lease_max: 1m
        hold_max: 1h
        attempts_max: 3
        result_bytes_max: 1000
        digest_required: true
        sliding: true
        on_too_old: GRANT
        event_time_required: true
`
