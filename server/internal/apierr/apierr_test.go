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

// sentinels are all exported ones of the packages that the server calls;
// TestEverySentinel reads the sources to see that none is missing.
var sentinels = map[string]error{
	"storage.ErrUnavailable": storage.ErrUnavailable, "storage.ErrUnknown": storage.ErrUnknown,
	"storage.ErrFull": storage.ErrFull, "storage.ErrClockSuspect": storage.ErrClockSuspect,
	"storage.ErrDamaged": storage.ErrDamaged, "storage.ErrClosed": storage.ErrClosed,
	"storage.ErrRepeatedKey": storage.ErrRepeatedKey, "storage.ErrBatchTooLarge": storage.ErrBatchTooLarge,
	"storage.ErrCursor": storage.ErrCursor, "storage.ErrKeySeen": storage.ErrKeySeen,
	"storage.ErrBusy": storage.ErrBusy, "storage.ErrNotDurable": storage.ErrNotDurable, "storage.ErrOutdated": storage.ErrOutdated,
	"arbiter.ErrOverloaded": arbiter.ErrOverloaded, "arbiter.ErrNotSent": arbiter.ErrNotSent,
	"tenant.ErrUnknownConsumer": tenant.ErrUnknownConsumer, "tenant.ErrFaultyConsumer": tenant.ErrFaultyConsumer,
}

// notOfCalls are sentinels that no call meets: they are for who starts a server.
var notOfCalls = map[string]bool{"tenant.ErrNotLoaded": true, "tenant.ErrStopped": true, "storage.ErrCopyLock": true}

func TestEverySentinel(t *testing.T) {
	t.Parallel()
	found := 0
	for pkg, dir := range map[string]string{"storage": "../../../storage", "arbiter": "../../arbiter", "tenant": "../../tenant"} {
		for _, name := range exportedErrors(t, dir) {
			if notOfCalls[pkg+"."+name] {
				continue
			}
			found++
			if sentinels[pkg+"."+name] == nil {
				t.Errorf("%s.%s has no row in apierr.go and is not in this test", pkg, name)
			}
		}
	}
	if found != len(sentinels) {
		t.Errorf("%d sentinels in the sources, %d here", found, len(sentinels))
	}
	for name, sentinel := range sentinels {
		r, ok := errorRow(fmt.Errorf("some action: %w", sentinel))
		if !ok || !errors.Is(sentinel, r.sentinel) || r.message == "" {
			t.Errorf("%s has no row of its own", name)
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

// madeElsewhere says who makes the reasons that no sentinel leads to.
var madeElsewhere = map[warifuv1.Reason]error{
	warifuv1.Reason_REASON_UNSPECIFIED:       fault.Of(connect.NewError(connect.CodeUnimplemented, "unknown")),
	warifuv1.Reason_REASON_INVALID_FIELD:     fault.Invalid("field", "limit"),
	warifuv1.Reason_REASON_UNAUTHENTICATED:   nil, // interceptor.Authenticate: TestUnauthenticated
	warifuv1.Reason_REASON_PERMISSION_DENIED: nil, // interceptor.Authenticate: TestScopes
	warifuv1.Reason_REASON_ATTEMPT_ENDED:     ErrAttemptEnded,
	warifuv1.Reason_REASON_RESTORED:          ErrRestored,
	warifuv1.Reason_REASON_TENANT_SUSPENDED:  nil, // interceptor.Authenticate: TestOperatorsDay
	warifuv1.Reason_REASON_QUOTA_EXCEEDED:    interceptor.QuotaFault(quota.ShareExceeded()),
	warifuv1.Reason_REASON_NOT_FOUND:         adminapi.ErrNoTenant,
	warifuv1.Reason_REASON_ALREADY_EXISTS:    nil, // package admin: TestChangeIsMadeOnce
	warifuv1.Reason_REASON_CONFLICT:          Conflict(&storage.Found{Record: claim.Record{State: claim.Released, ExpiresAt: claim.Never}}),
}

// TestEveryReason: each reason is made by a sentinel or by somebody who is
// named, and each has a code of its own.
func TestEveryReason(t *testing.T) {
	t.Parallel()
	made := map[warifuv1.Reason]bool{}
	for _, r := range rows {
		made[r.reason] = true
		f := ForWrite(fmt.Errorf("some action: %w", r.sentinel))
		if f.Reason != r.reason || !errors.Is(f, r.sentinel) {
			t.Errorf("%v became %v", r.sentinel, f.Reason)
		}
	}
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		other, elsewhere := madeElsewhere[reason]
		if made[reason] == elsewhere {
			t.Errorf("%s is made by a sentinel: %v, by somebody else: %v", name, made[reason], elsewhere)
		}
		if other != nil && fault.Of(other).Reason != reason {
			t.Errorf("%s: made elsewhere as %v", name, fault.Of(other).Reason)
		}
		f := fault.New(reason, "text")
		if f.Code() == 0 || f.Code() == connect.CodeUnknown {
			t.Errorf("%s has code %v", name, f.Code())
		}
		again := f.Code() == connect.CodeUnavailable || f.Code() == connect.CodeResourceExhausted
		if (f.RetryAfter() > 0) != again {
			t.Errorf("%s: code %v, retry_after %v", name, f.Code(), f.RetryAfter())
		}
	}
}

// TestNotApplied: only these leave open whether something was applied. The
// promise of all others is theirs to keep: whoever adds a reason decides here.
func TestNotApplied(t *testing.T) {
	t.Parallel()
	open := map[warifuv1.Reason]bool{warifuv1.Reason_REASON_OUTCOME_UNKNOWN: true, warifuv1.Reason_REASON_INTERNAL: true}
	for number, name := range warifuv1.Reason_name {
		reason := warifuv1.Reason(number)
		if fault.New(reason, "").NotApplied() == open[reason] {
			t.Errorf("%s: not applied = %v", name, !open[reason])
		}
	}
	// Unknown wins over whatever it wraps: their promise does not hold then.
	for _, other := range []error{context.Canceled, context.DeadlineExceeded, storage.ErrUnavailable, storage.ErrClosed} {
		if f := ForWrite(fmt.Errorf("%w (%w)", storage.ErrUnknown, other)); f.NotApplied() {
			t.Errorf("unknown that wraps %v promises that nothing was applied", other)
		}
	}
	if f := ForWrite(errors.New("never seen before")); f.Reason != warifuv1.Reason_REASON_INTERNAL || f.NotApplied() {
		t.Errorf("an unclassified error became %v", f)
	}
	if f := interceptor.Ended(context.DeadlineExceeded); f.Reason != warifuv1.Reason_REASON_DEADLINE_EXCEEDED || !f.NotApplied() {
		t.Errorf("an ended deadline became %v", f)
	}
}
