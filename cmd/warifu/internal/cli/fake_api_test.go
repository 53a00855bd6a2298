package cli

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/server/fault"
)

// fakeAPI is an in-memory Warifu server for CLI tests. It records every request and
// returns the errors that a test injects.
type fakeAPI struct {
	warifuv1connect.UnimplementedClaimServiceHandler
	warifuv1connect.UnimplementedClaimAdminServiceHandler
	warifuv1connect.UnimplementedTenantAdminServiceHandler
	warifuv1connect.UnimplementedPlatformAdminServiceHandler
	warifuv1connect.UnimplementedGroupServiceHandler
	warifuv1connect.UnimplementedWebhookServiceHandler

	t    *testing.T
	url  string
	home string // XDG_CONFIG_HOME, where saved contexts are stored
	env  []string
	mux  *http.ServeMux

	completionTimeout time.Duration

	mu struct {
		sync.Mutex
		requests           []recordedRequest
		tenants            map[string]*warifuv1.Tenant
		consumers          map[string]*warifuv1.Consumer // by TENANT/NAME
		keys               []*warifuv1.Key
		findings           []*warifuv1.Finding
		entries            []*warifuv1.AuditEntry
		claims             []*warifuv1.ClaimRecord
		failures           map[string][]error                // by method: errors for its next calls
		bulkPages          []*warifuv1.ResolveClaimsResponse // the pages that ResolveClaims returns
		refused            []*warifuv1.RefusedChange         // what the next DryRunChanges returns
		applied            map[string]bool                   // change IDs
		blockListConsumers chan struct{}                     // ListConsumers waits for it to close, unless it is nil
	}
}

type recordedRequest struct {
	method  string
	key     string // the credential
	message proto.Message
}

const fakeKey = "wf_live_3v8kq2m4x7np5rwt_aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa_00000000"

// fakeNow is the current time for commands under test.
var fakeNow = time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)

func newFakeAPI(t *testing.T) *fakeAPI {
	t.Helper()
	f := &fakeAPI{t: t, home: t.TempDir()}
	f.mu.tenants, f.mu.consumers = map[string]*warifuv1.Tenant{}, map[string]*warifuv1.Consumer{}
	f.mu.failures, f.mu.applied = map[string][]error{}, map[string]bool{}
	api := connect.NewServer()
	warifuv1connect.RegisterClaimServiceHandler(api, f)
	warifuv1connect.RegisterClaimAdminServiceHandler(api, f)
	warifuv1connect.RegisterTenantAdminServiceHandler(api, f)
	warifuv1connect.RegisterPlatformAdminServiceHandler(api, f)
	warifuv1connect.RegisterGroupServiceHandler(api, f)
	warifuv1connect.RegisterWebhookServiceHandler(api, f)
	warifuv1connect.RegisterDryRunServiceHandler(api, f)
	f.mux = http.NewServeMux()
	connecthttp.Mount(f.mux, api)
	server := httptest.NewServer(f.mux)
	t.Cleanup(server.Close)
	f.url = server.URL
	f.env = []string{"WARIFU_URL=" + f.url, "WARIFU_API_KEY=" + fakeKey, "XDG_CONFIG_HOME=" + f.home}
	return f
}

// fakeTerminal is a standard input that reports being a terminal.
type fakeTerminal struct{ io.Reader }

func (fakeTerminal) IsTerminal() bool { return true }

// run runs a command without a terminal, so the command cannot prompt.
func (f *fakeAPI) run(args ...string) clitest.Outcome {
	return f.runWithStdin(strings.NewReader(""), args...)
}

// runAtTerminal runs a command at a terminal, with the user's input already typed.
func (f *fakeAPI) runAtTerminal(typed string, args ...string) clitest.Outcome {
	return f.runWithStdin(fakeTerminal{strings.NewReader(typed)}, args...)
}

func (f *fakeAPI) runWithStdin(stdin io.Reader, args ...string) clitest.Outcome {
	var stdout, stderr bytes.Buffer
	code := Run(f.t.Context(), system.System{
		Args: args, Environ: f.env, Stdin: stdin, Stdout: &stdout, Stderr: &stderr, Now: func() time.Time { return fakeNow },
		CompletionTimeout: f.completionTimeout,
	})
	return clitest.Outcome{Stdout: stdout.String(), Stderr: stderr.String(), Code: code}
}

// takeRequests returns the requests received since the last call, and clears them.
func (f *fakeAPI) takeRequests() []recordedRequest {
	f.mu.Lock()
	defer f.mu.Unlock()
	all := f.mu.requests
	f.mu.requests = nil
	return all
}

// takeMethodNames is takeRequests as a space-separated list, with "(dry)" after each dry run.
func (f *fakeAPI) takeMethodNames() string {
	var names []string
	for _, r := range f.takeRequests() {
		name := r.method
		if c := changeIn(r.message); c.GetDryRun() {
			name += "(dry)"
		}
		if b, ok := r.message.(*warifuv1.ResolveClaimsRequest); ok && b.GetDryRun() {
			name += "(dry)"
		}
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

func changeIn(m proto.Message) *warifuv1.Change {
	if c, ok := m.(interface{ GetChange() *warifuv1.Change }); ok {
		return c.GetChange()
	}
	return nil
}

// failNext queues errors for the next calls of a method. A nil error lets that call succeed.
func (f *fakeAPI) failNext(method string, errs ...error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.failures[method] = append(f.mu.failures[method], errs...)
}

func apiError(r warifuv1.Reason) error { return fault.New(r, "refused: "+r.String()).Wire("req-1") }

// lostReplyError is the error of a call whose reply never arrived.
func lostReplyError() error { return connect.NewError(connect.CodeUnavailable, "the reply was lost") }

// lockAndRecord locks the state, records a request and returns its injected error, if any.
// The caller unlocks.
func (f *fakeAPI) lockAndRecord(ctx context.Context, method string, m proto.Message) error {
	f.mu.Lock()
	key := ""
	if info, ok := connect.CallInfoForServerContext(ctx); ok {
		key = strings.TrimPrefix(info.RequestHeader().Get("Authorization"), "Bearer ")
	}
	f.mu.requests = append(f.mu.requests, recordedRequest{method, key, proto.Clone(m)})
	if next := f.mu.failures[method]; len(next) > 0 {
		f.mu.failures[method] = next[1:]
		return next[0]
	}
	return nil
}

// checkChange validates a change's reason and expected version. It reports whether a change
// with the same ID was already applied.
func (f *fakeAPI) checkChange(c *warifuv1.Change, currentVersion int64) (applied bool, err error) {
	switch {
	case c.GetReason() == "":
		return false, apiError(warifuv1.Reason_REASON_INVALID_FIELD)
	case f.mu.applied[c.GetChangeId()]:
		return true, nil
	case c.GetExpectedVersion() != currentVersion:
		return false, apiError(warifuv1.Reason_REASON_CONFLICT)
	}
	if !c.GetDryRun() {
		f.mu.applied[c.GetChangeId()] = true
	}
	return false, nil
}

// fakeConsequence is the fake's summary of what a change affects.
var fakeConsequence = &warifuv1.Consequence{
	RetainedKeys: 42, LiveLeases: 3, InDoubt: 1, CountedAt: timestamppb.New(fakeNow), Notes: []string{"a note of the server"},
}

// paginate returns one page of rows. Page tokens are row offsets.
func paginate[R any](all []R, size uint32, token string) (rows []R, next string) {
	from, _ := strconv.Atoi(token)
	if size == 0 {
		size = 50
	}
	from = min(from, len(all))
	to := min(from+int(size), len(all))
	if to < len(all) {
		next = strconv.Itoa(to)
	}
	return all[from:to], next
}
