package pgtest

import "testing"

func TestFormerPrimaryRejoinsWithoutItsUnreplicatedCommits(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	first := startServer(t, Config{Durable: true})
	url := first.URL()
	second, err := first.NewStandby(ctx)
	mustNil(t, err)
	t.Cleanup(func() { mustNil(t, second.Close()) })
	if first.Rejoin(ctx, second) == nil {
		t.Fatal("Rejoin replaced the data of a running server")
	}

	mustExec(t, dial(t, url), "CREATE TABLE commits (name text)", "INSERT INTO commits VALUES ('kept')")
	mustNil(t, second.CatchUp(ctx, first))
	mustNil(t, second.StopReplication(ctx))
	mustExec(t, dial(t, url), "INSERT INTO commits VALUES ('lost')")
	mustNil(t, first.Kill())
	mustNil(t, second.Promote(ctx))
	mustNil(t, first.Rejoin(ctx, second))
	mustExec(t, dial(t, second.URL()), "INSERT INTO commits VALUES ('new')")
	mustNil(t, first.CatchUp(ctx, second))

	if got := queryValue(t, dial(t, url), "SELECT string_agg(name, ' ' ORDER BY name) FROM commits"); got != "kept new" {
		t.Errorf("the former primary has %q, want \"kept new\"", got)
	}
}
