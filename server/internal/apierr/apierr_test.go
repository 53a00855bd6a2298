package apierr

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	adminapi "github.com/warifu/warifu/server/admin"
	"github.com/warifu/warifu/server/arbiter"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// sentinels lists the exported errors of the packages that the server calls.
var sentinels = map[string]error{
	"storage.ErrUnavailable": storage.ErrUnavailable, "storage.ErrUnknown": storage.ErrUnknown,
	"storage.ErrFull": storage.ErrFull, "storage.ErrClockSuspect": storage.ErrClockSuspect,
	"storage.ErrDamaged": storage.ErrDamaged, "storage.ErrClosed": storage.ErrClosed,
	"storage.ErrRepeatedKey": storage.ErrRepeatedKey, "storage.ErrBatchTooLarge": storage.ErrBatchTooLarge,
	"storage.ErrCursor": storage.ErrCursor, "storage.ErrKeySeen": storage.ErrKeySeen,
	"storage.ErrBusy": storage.ErrBusy, "storage.ErrNotDurable": storage.ErrNotDurable, "storage.ErrOutdated": storage.ErrOutdated,
	"arbiter.ErrOverloaded": arbiter.ErrOverloaded, "arbiter.ErrNotSent": arbiter.ErrNotSent,
	"tenant.ErrUnknownConsumer": tenant.ErrUnknownConsumer, "tenant.ErrFaultyConsumer": tenant.ErrFaultyConsumer, "tenant.ErrRemovedAlias": tenant.ErrRemovedAlias,
}

// startupErrors occur only while a server starts or stops, so no API call returns them.
var startupErrors = map[string]bool{"tenant.ErrNotLoaded": true, "tenant.ErrStopped": true, "storage.ErrCopyLock": true}

func TestEveryExportedErrorHasAnAPIMapping(t *testing.T) {
	t.Parallel()
	found := 0
	for pkg, dir := range map[string]string{"storage": "../../../storage", "arbiter": "../../arbiter", "tenant": "../../tenant"} {
		for _, name := range exportedErrors(t, dir) {
			if startupErrors[pkg+"."+name] {
				continue
			}
			found++
			if sentinels[pkg+"."+name] == nil {
				t.Errorf("%s.%s has no row in apierr.go and is not in this test", pkg, name)
			}
		}
	}
	// The sources and the sentinels map must list the same errors.
	if found != len(sentinels) {
		t.Errorf("the sources declare %d exported errors, but this test lists %d", found, len(sentinels))
	}
	for name, sentinel := range sentinels {
		r, ok := errorRow(fmt.Errorf("some action: %w", sentinel))
		if !ok || !errors.Is(sentinel, r.sentinel) || r.message == "" {
			t.Errorf("%s has no dedicated row with a message in the error table", name)
		}
	}
}

// exportedErrors lists the variables named Err… of the package in dir.
func exportedErrors(t *testing.T, dir string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil || len(files) == 0 {
		t.Fatalf("%s: %v, %d files", dir, err, len(files))
	}
	for _, file := range files {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		parsed, err := parser.ParseFile(token.NewFileSet(), file, src, 0)
		if err != nil {
			t.Fatal(err)
		}
		for _, decl := range parsed.Decls {
			gen, ok := decl.(*ast.GenDecl)
			if !ok || gen.Tok != token.VAR {
				continue
			}
			for _, spec := range gen.Specs {
				if v, ok := spec.(*ast.ValueSpec); ok && strings.HasPrefix(v.Names[0].Name, "Err") {
					names = append(names, v.Names[0].Name)
				}
			}
		}
	}
	return names
}

// nonSentinelReasons lists the reasons that no sentinel error maps to, each with an example
// error. A nil example means that the package named beside it produces and tests the reason.
var nonSentinelReasons = map[warifuv1.Reason]error{
	warifuv1.Reason_REASON_UNSPECIFIED:       fault.Of(connect.NewError(connect.CodeUnimplemented, "unknown")),
	warifuv1.Reason_REASON_INVALID_FIELD:     fault.Invalid("field", "limit"),
	warifuv1.Reason_REASON_UNAUTHENTICATED:   nil, // interceptor.Authenticate
	warifuv1.Reason_REASON_PERMISSION_DENIED: nil, // interceptor.Authenticate
	warifuv1.Reason_REASON_ATTEMPT_ENDED:     ErrAttemptEnded,
	warifuv1.Reason_REASON_RESTORED:          ErrRestored,
	warifuv1.Reason_REASON_TENANT_SUSPENDED:  nil, // interceptor.Authenticate
	warifuv1.Reason_REASON_QUOTA_EXCEEDED:    interceptor.QuotaFault(quota.ShareExceeded()),
	warifuv1.Reason_REASON_NOT_FOUND:         adminapi.ErrNoTenant,
	warifuv1.Reason_REASON_ALREADY_EXISTS:    nil, // package admin
	warifuv1.Reason_REASON_CONFLICT:          Conflict(&storage.Found{Record: claim.Record{State: claim.Released, ExpiresAt: claim.Never}}),
}

func TestEveryReasonHasOneSourceAndAStatusCode(t *testing.T) {
	t.Parallel()
	fromSentinel := map[warifuv1.Reason]bool{}
	for _, r := range rows {
		fromSentinel[r.reason] = true
		f := ForWrite(fmt.Errorf("some action: %w", r.sentinel))
		if f.Reason != r.reason || !errors.Is(f, r.sentinel) {
			t.Errorf("%v maps to %v, want %v wrapping the sentinel", r.sentinel, f.Reason, r.reason)
		}
	}
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		example, listed := nonSentinelReasons[reason]
		if fromSentinel[reason] == listed {
			t.Errorf("%s: mapped from a sentinel = %v, in nonSentinelReasons = %v, want exactly one", name, fromSentinel[reason], listed)
		}
		if example != nil && fault.Of(example).Reason != reason {
			t.Errorf("the example error for %s has reason %v", name, fault.Of(example).Reason)
		}
		f := fault.New(reason, "text")
		if f.Code() == 0 || f.Code() == connect.CodeUnknown {
			t.Errorf("%s has code %v, want a specific error code", name, f.Code())
		}
		retryable := f.Code() == connect.CodeUnavailable || f.Code() == connect.CodeResourceExhausted
		if (f.RetryAfter() > 0) != retryable {
			t.Errorf("%s: code %v, retry_after %v, want retry_after only for Unavailable and ResourceExhausted", name, f.Code(), f.RetryAfter())
		}
	}
}

// Every other reason promises that nothing was applied. A new reason must keep that
// promise or be added to the map below.
func TestOnlyUnknownOutcomeAndInternalErrorsMayHaveApplied(t *testing.T) {
	t.Parallel()
	mayHaveApplied := map[warifuv1.Reason]bool{warifuv1.Reason_REASON_OUTCOME_UNKNOWN: true, warifuv1.Reason_REASON_INTERNAL: true}
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		if fault.New(reason, "").NotApplied() == mayHaveApplied[reason] {
			t.Errorf("%s: NotApplied() = %v, want %v", name, mayHaveApplied[reason], !mayHaveApplied[reason])
		}
	}
	// ErrUnknown takes precedence over an error that alone would mean "not applied".
	for _, other := range []error{context.Canceled, context.DeadlineExceeded, storage.ErrUnavailable, storage.ErrClosed} {
		if f := ForWrite(fmt.Errorf("%w (%w)", storage.ErrUnknown, other)); f.NotApplied() {
			t.Errorf("ErrUnknown wrapping %v: NotApplied() = true, want false", other)
		}
	}
	if f := ForWrite(errors.New("never seen before")); f.Reason != warifuv1.Reason_REASON_INTERNAL || f.NotApplied() {
		t.Errorf("an unclassified error maps to %v, want INTERNAL that may have been applied", f)
	}
	if f := interceptor.Ended(context.DeadlineExceeded); f.Reason != warifuv1.Reason_REASON_DEADLINE_EXCEEDED || !f.NotApplied() {
		t.Errorf("an expired deadline maps to %v, want DEADLINE_EXCEEDED and not applied", f)
	}
}
