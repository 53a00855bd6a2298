package e2e

import (
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/storage/pebble"
)

// A store that ran with a clock five days ahead rejects claims until it is repaired.
func TestStoreFromTheFutureRejectsClaimsUntilClockRepair(t *testing.T) {
	t.Parallel()
	const ahead = 5 * 24 * time.Hour
	f := newWorkDir(t)
	server, data := f.startDev(), f.path("warifu-data")
	operator := func(args ...string) clitest.Outcome {
		return f.warifu(append(args, "--url", server.url, "--api-key-file", f.path(operatorKeyFile))...)
	}
	attempts := 0
	// wantClaim claims and completes an event in one call. want is the decision or the error code.
	wantClaim := func(event string, eventTimeOffset time.Duration, want string) {
		t.Helper()
		attempts++
		m := claimRequest("demo", event, attempts)
		m["eventTime"], m["record"] = time.Now().Add(eventTimeOffset).UTC().Format(time.RFC3339), map[string]any{"outcome": "OUTCOME_SUCCEEDED"}
		if a := server.call("Claim", m); a.Decision+a.Code != want {
			t.Errorf("claim of %s = %+v, want %s", event, a, want)
		}
	}
	wantClaim("done", 0, "DECISION_GRANTED")
	server.kill()
	// Without a monotonic clock, the store accepts the wrong time at once.
	store, err := pebble.Open(pebble.Config{Dir: data, Clock: func() time.Time { return time.Now().Add(ahead) }})
	if err == nil {
		err = store.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	f.warifu("doctor", "--data", data).Want(t, exit.Failed, "warifu clock repair", "")

	// With the real time restored, the server's clock is behind the store's. Only repair moves the store's time back.
	server = f.startDev()
	wantClaim("done", 0, "unavailable")
	for _, offset := range []time.Duration{0, ahead, 2 * ahead} { // any of these may be the real time
		wantClaim("new", offset, "unavailable")
	}
	operator("doctor").Want(t, exit.Failed, "warifu clock repair", "")
	operator("clock", "confirm", "--reason", "r", "--yes").Want(t, exit.Precondition, "", "repair")
	operator("clock", "repair", "--reason", "r", "--dry-run").Want(t, exit.OK, "BEHIND", "moves back")
	operator("clock", "status").Want(t, exit.OK, "BEHIND", "")
	operator("clock", "repair", "--reason", "r", "--yes").Want(t, exit.OK, "TRUSTED", "moves back")
	wantClaim("new", 0, "DECISION_GRANTED")

	// The repair survives a restart and keeps the records. An event from the future is invalid again.
	server.kill()
	f.warifu("doctor", "--data", data).Want(t, exit.OK, "last write", "")
	server = f.startDev()
	wantClaim("done", 0, "DECISION_DUPLICATE")
	wantClaim("future", ahead, "invalid_argument")
	operator("audit", "list").Want(t, exit.OK, "clock.repair", "")
}

// After a host sleeps for five days, store time lags the wall clock until an operator confirms
// the jump. A lease granted before the confirmation is still held after it.
func TestConfirmingAForwardClockJumpKeepsLeases(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	lag := 5 * 24 * time.Hour
	store, err := pebble.Open(pebble.Config{
		Dir: f.path("warifu-data"), Clock: func() time.Time { return time.Now().Add(-lag) }, Monotonic: func() time.Duration { return 0 },
	})
	if err == nil {
		lag = 0 // the host wakes
		err = store.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	server := f.startDev()
	operator := func(args ...string) clitest.Outcome {
		return f.warifu(append(args, "--url", server.url, "--api-key-file", f.path(operatorKeyFile))...)
	}
	for i, want := range []string{"DECISION_GRANTED", "DECISION_IN_PROGRESS"} {
		m := claimRequest("demo", "e", i+1)
		m["eventTime"], m["lease"] = time.Now().UTC().Format(time.RFC3339), "3600s"
		if a := server.call("Claim", m); a.Decision != want {
			t.Errorf("claim %d = %+v, want %s", i+1, a, want)
		}
		if i == 0 {
			operator("doctor").Want(t, exit.OK, "warifu clock confirm", "")
			operator("clock", "confirm", "--reason", "r", "--yes").Want(t, exit.OK, "TRUSTED", "moves forward")
		}
	}
}
