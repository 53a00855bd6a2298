package server_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"
	"uuid"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/settle"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

func TestUnprotectedRunsAreListedIfTheirRecordsCannotBeRead(t *testing.T) {
	t.Parallel()
	in := installWithAcme(t)
	for range 2 {
		in.reconcile("acme", &warifuv1.ReconcileItem{
			Consumer: "orders", EventId: "e", AttemptId: uuid.New().String(), RanAt: timestamppb.New(storagetest.Start), Evidence: warifuv1.Evidence_EVIDENCE_MAY_HAVE_RUN,
		})
	}
	hang := func(ctx context.Context, _ storagetest.Call) storagetest.Fault {
		<-ctx.Done()
		return storagetest.Fault{Before: storage.ErrUnavailable}
	}
	for name, hook := range map[string]storagetest.Hook{"readable": nil, "damaged": failEveryCall(storage.ErrDamaged), "hung": hang} {
		in.injectFaults(hook)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		res, err := in.tenantAdmin("acme").ListFindings(ctx, &warifuv1.ListFindingsRequest{Kind: settle.KindList})
		cancel()
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		runs := 0
		for _, part := range res.GetFindings() {
			var list struct {
				Failed bool  `json:"recheck_failed"`
				Runs   []any `json:"runs"`
			}
			if err := json.Unmarshal([]byte(part.GetDetails()), &list); err != nil || list.Failed != (hook != nil) {
				t.Errorf("%s: part %s, %v; want recheck_failed only after a fault", name, part.GetDetails(), err)
			}
			runs += len(list.Runs)
		}
		if runs != 2 {
			t.Errorf("%s: %d runs are listed, want 2", name, runs)
		}
	}
}

func TestInternalErrorOfAReadMentionsNoChange(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	for _, cause := range []error{errors.New("a bug"), storage.ErrUnknown} {
		r.injectFaults(failEveryCall(cause))
		_, err := r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{})
		if err == nil || strings.Contains(err.Error(), "may or may not") {
			t.Errorf("after %v: error = %v, want one that suggests no change", cause, err)
		}
	}
}
