package conformance

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// lateHandlerGrace is how long an operator leaves an event in doubt, so that a handler that
// outlived its lease can finish.
const lateHandlerGrace = 2 * time.Second

// operator resolves in-doubt events by looking up whether their effect happened. An event is in
// doubt if its lease expired without a completion, and its policy allows no further attempt.
type operator struct {
	Warifu           *warifuServer
	Consumer, Prefix string

	firstSeen map[inDoubt]time.Time
}

type inDoubt struct{ EventID, Fence string }

// Resolve resolves the events that it has seen in doubt for at least lateHandlerGrace. Call it
// repeatedly. The callback returns the IDs of the events whose effect has happened.
func (o *operator) Resolve(ctx context.Context, effects func() []string) error {
	var list struct{ Claims []inDoubt }
	query := map[string]any{"consumer": o.Consumer, "eventIdPrefix": o.Prefix, "states": []string{"STATE_IN_DOUBT"}}
	if err := o.call(ctx, "ListClaims", query, &list); err != nil {
		return err
	}
	if o.firstSeen == nil {
		o.firstSeen = map[inDoubt]time.Time{}
	}
	for _, c := range list.Claims {
		if o.firstSeen[c].IsZero() {
			o.firstSeen[c] = time.Now()
		}
		if time.Since(o.firstSeen[c]) < lateHandlerGrace {
			continue
		}
		request := map[string]any{
			"consumer": o.Consumer, "eventId": c.EventID, "expectedFence": c.Fence, "expectedState": "STATE_IN_DOUBT",
			"reason": "checked in the ledger", "resolution": "RESOLUTION_RETRY",
		}
		if slices.Contains(effects(), c.EventID) {
			request["resolution"], request["completion"] = "RESOLUTION_COMPLETE", map[string]any{"outcome": "OUTCOME_SUCCEEDED"}
		}
		if err := o.call(ctx, "ResolveClaim", request, new(any)); err != nil {
			return err
		}
	}
	return nil
}

// call sends one admin API request. It ignores errors caused by a changed claim or a busy server,
// because the next call of Resolve tries again.
func (o *operator) call(ctx context.Context, method string, request, response any) error {
	body, err := json.Marshal(request)
	if err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, o.Warifu.URL+"/warifu.v1.ClaimAdminService/"+method, bytes.NewReader(body))
	if err != nil {
		return err
	}
	req.Header = http.Header{"Content-Type": {"application/json"}, "Authorization": {"Bearer " + o.Warifu.Key}}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	var failure struct{ Code, Message string }
	if res.StatusCode != http.StatusOK {
		response = &failure
	}
	err = errors.Join(json.NewDecoder(res.Body).Decode(response), res.Body.Close())
	if err != nil || slices.Contains([]string{"", "failed_precondition", "resource_exhausted", "unavailable", "deadline_exceeded"}, failure.Code) {
		return err
	}
	return fmt.Errorf("%s: %s: %s", method, failure.Code, failure.Message)
}
