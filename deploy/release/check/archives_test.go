package check

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/warifu/warifu/internal/controlplane"
	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/sdk/go/outbox"
	"github.com/warifu/warifu/sdk/go/shared/version"
	"github.com/warifu/warifu/sdk/go/sqltx"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestServerFromTheArchiveDeduplicates(t *testing.T) {
	t.Parallel()
	bin := unpackArchive(t)
	checkCommand(t, shell{dir: bin, env: startServer(t, bin).ClientEnv()}, filepath.Join(bin, "warifu"))
}

func TestRelayFromTheArchivePublishesAnOutboxEvent(t *testing.T) {
	t.Parallel()
	sh := shell{dir: unpackArchive(t)}
	if got := sh.run(t, "./warifu-relay", "--version"); got != "warifu-relay "+tag {
		t.Errorf("--version printed %q, want %s", got, tag)
	}

	ctx, database := t.Context(), testdb.Database(t)
	conn, err := pgx.Connect(ctx, database)
	must(t, err)
	defer func() { must(t, conn.Close(ctx)) }()
	_, err = conn.Exec(ctx, sh.run(t, "./warifu", "outbox", "ddl", "--dialect", "postgres"))
	must(t, err)
	box, err := outbox.New(outbox.Config{})
	must(t, err)
	must(t, pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error {
		_, err := box.Write(ctx, sqltx.Postgres(tx), outbox.Event{ID: "order-1", Topic: "orders", Body: []byte("placed")})
		return err
	}))

	broker, redis := startRedis(t)
	relay := subprocess.MustStart(t, sh.withEnv("DATABASE_URL="+database, "BROKER_URL=redis://"+broker).command("./warifu-relay"))
	relay.MustAwait(t, "to publish the event", func() bool {
		return strings.Contains(redis("XRANGE", "orders", "-", "+"), "warifu-event-id\norder-1")
	})
}

func TestNPMPackageDeduplicates(t *testing.T) {
	t.Parallel()
	app := shell{dir: t.TempDir(), env: startServer(t, unpackArchive(t)).ClientEnv()}
	writeFile(t, app.dir, "package.json", `{"private": true}`)
	writeFile(t, app.dir, "main.mjs", readFile(t, "testdata/consumer.mjs"))
	app.run(t, "npm", "install", "--prefer-offline", "--no-audit", "--no-fund", artifact(t, "warifu-client-VERSION.tgz"))
	const want = version.Number + "\nGRANTED first\nDUPLICATE first"
	if got := app.run(t, "node", "main.mjs"); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestChartPackageRenders(t *testing.T) {
	t.Parallel()
	out, err := controlplane.Tool(t, "helm", "template", artifact(t, "warifu-VERSION.tgz"),
		"--set=image.repository=registry.example/warifu,store=embedded,tls.insecure=true").CombinedOutput()
	if want := "image: registry.example/warifu:" + version.Number + "\n"; err != nil || !strings.Contains(string(out), want) {
		t.Errorf("got error %v, want a manifest with %q:\n%s", err, want, out)
	}
}
