package server_test

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// Durations must read like 2d or 2h, never like Go's 48h0m0s.
func TestPolicyPreviewAndRefusalsReadAsPlainEnglish(t *testing.T) {
	t.Parallel()
	in := newInstallation(t)
	in.createTenant("acme", map[string][]string{"acme": {"claim", "read"}, "admin": {"admin:tenant"}})
	in.putOrdersWindow(24*time.Hour, 0)
	in.mustDecide("acme", oneShotClaim("orders", "a"), warifuv1.Decision_DECISION_GRANTED)
	in.mustDecide("acme", &warifuv1.ClaimRequest{Consumer: "orders", EventId: "a"}, warifuv1.Decision_DECISION_DUPLICATE)
	days := func(n int) *durationpb.Duration { return durationpb.New(time.Duration(n) * 24 * time.Hour) }
	goDuration := regexp.MustCompile(`\dm0s`)
	// Each key must appear in the dry run's notes, or in its error. The retention is twice the
	// window, and the two claims above make one redelivery.
	for want, policy := range map[string]*warifuv1.ConsumerPolicy{
		"from 2d to 14d":     {RedeliveryWindow: days(7)},
		"of 1 redelivery ":   {RedeliveryWindow: days(7)},
		"from 2d to 2h":      {RedeliveryWindow: durationpb.New(time.Hour)},
		"window 7d":          {RedeliveryWindow: days(7), Retention: days(3)},
		"lease 2d":           {LeaseMax: days(2)},
		"lease 3d":           {LeaseDefault: days(3)},
		"hold 1h":            {HoldMax: durationpb.New(time.Hour)},
		"retention: must be": {Retention: days(9000)},
	} {
		res, err := in.tenantAdmin("admin").PutConsumer(t.Context(), &warifuv1.PutConsumerRequest{
			Name: "orders", Policy: policy, Change: &warifuv1.Change{Reason: "look", ExpectedVersion: 1, DryRun: true},
		})
		text := strings.Join(res.GetConsequence().GetNotes(), "\n")
		if err != nil {
			text = err.Error()
		}
		if !strings.Contains(text, want) || goDuration.MatchString(text) {
			t.Errorf("want %q and no Go-style duration in:\n%s", want, text)
		}
	}
}
