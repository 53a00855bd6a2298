package e2e

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestSessionsAreListedAndEndedByCommand(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	key := f.bootstrap("--data", f.path("data")).Key
	server := f.serve("--data", f.path("data"), "--console")
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+key)
	browser := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := browser.Post(server.url+"/console/session", "application/json", strings.NewReader(`{"key":"`+key+`"}`))
	if err != nil {
		t.Fatal(err)
	}
	if err := resp.Body.Close(); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("sign-in: %s, %v; want 200", resp.Status, err)
	}
	ids := func(args ...string) (all []struct{ ID string }) {
		got := f.warifu(append([]string{"sessions", "list", "-o", "json"}, args...)...)
		if err := json.Unmarshal([]byte(got.Stdout), &all); err != nil {
			t.Fatalf("sessions list: %v: %s", err, got.Stderr)
		}
		return all
	}
	listed := ids()
	if len(listed) != 1 || len(ids("--search", "nobody")) != 0 {
		t.Fatalf("sessions %v, want one that no search for nobody finds", listed)
	}
	f.warifu("sessions", "list").Want(t, exit.OK, "platform", "")

	id := listed[0].ID
	f.warifu("sessions", "end", "--reason", "test").Want(t, exit.Usage, "", "--person")
	f.warifu("sessions", "end", "--person", "nobody", "--reason", "test").Want(t, exit.NotFound, "", "sessions list")
	f.warifu("sessions", "end", id, "--reason", "test", "--dry-run").Want(t, exit.OK, id, "")
	f.warifu("sessions", "end", id, "--reason", "test").Want(t, exit.OK, id, "")
	if left := ids(); len(left) != 0 {
		t.Errorf("sessions %v are left, want none", left)
	}
}
