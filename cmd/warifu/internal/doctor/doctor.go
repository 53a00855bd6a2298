// Package doctor implements `warifu doctor`, which checks a server, a data
// directory or a database.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"
	"uuid"

	"connectrpc.com/connect/v2"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	warifu "github.com/warifu/warifu/sdk/go"
)

type checkResult struct {
	Check  string `json:"check"`
	Status string `json:"status"`
	Detail string `json:"detail"`
}

const (
	statusOK   = "ok"
	statusWarn = "warn"
	statusFail = "fail"
)

// Command returns `warifu doctor`.
func Command(sys *system.System) *cobra.Command {
	d := doctor{sys: sys}
	var out output.Flag
	var live bool
	cmd := &cobra.Command{
		Use: "doctor", Short: "Diagnose a server, a data directory or a database", Args: cobra.NoArgs,
		Long: `Checks that the server is reachable and ready, that it accepts the API key and that its
clock agrees with this machine's, and measures a round trip. With --write, it also
claims and completes an event of the consumer warifu-doctor. That record remains until
it expires. The exit code is 1 if a check fails.

With --data, --store, --store-file or --config, it checks that store instead of a
server, and changes nothing. For a database, the checks include the connection, version,
isolation level, encoding, schema, clock, connection limit and query plans. If
WARIFU_STORE or WARIFU_STORE_FILE is set, it checks the server and then that store.

--live requests only /livez and prints nothing on success. Use it for container health
checks.`,
		Example: `  warifu doctor --url https://warifu.example.com --write
  warifu doctor --data /var/lib/warifu
  warifu doctor --store 'postgres://warifu@db.example.com/warifu?sslmode=verify-full'`,
	}
	d.client.Bind(sys, cmd)
	out.Bind(cmd)
	cmd.Flags().BoolVar(&live, "live", false, "only check that the server process is alive")
	cmd.Flags().BoolVar(&d.write, "write", false, "also claim and complete an event")
	cmd.Flags().StringVar(&d.data, "data", "", "check the embedded store in this `directory` instead of a server")
	config.BindStoreFlags(cmd)
	d.flags = cmd.Flags()
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		if live {
			return d.live(cmd.Context())
		}
		results, err := d.runChecks(cmd.Context())
		if err != nil {
			return err
		}
		err = out.Write(sys.Stdout, results, func(w io.Writer) {
			for _, r := range results {
				output.Row(w, r.Status, r.Check, r.Detail)
			}
		})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(results, func(r checkResult) bool { return r.Status == statusFail }) {
			return exit.With(exit.Failed, nil)
		}
		return nil
	}
	return cmd
}

type doctor struct {
	sys    *system.System
	client client.Flags
	flags  *pflag.FlagSet
	data   string
	write  bool
}

func (d *doctor) live(ctx context.Context) error {
	resp, err := d.get(ctx, "/livez")
	if err != nil {
		return exit.With(exit.Unavailable, err)
	}
	if resp.status != http.StatusOK {
		return exit.With(exit.Unavailable, fmt.Errorf("/livez: HTTP status %d", resp.status))
	}
	return nil
}

func (d *doctor) runChecks(ctx context.Context) ([]checkResult, error) {
	switch {
	case slices.ContainsFunc([]string{"store", "store-file", "config"}, d.flags.Changed):
		return d.checkStore(ctx)
	case d.data != "":
		return checkDataDir(d.data, d.sys.Now()), nil
	}
	results, reachable := d.checkHealth(ctx)
	if reachable {
		results = append(results, d.checkAPI(ctx)...)
	}
	if d.sys.Env("WARIFU_STORE") == "" && d.sys.Env("WARIFU_STORE_FILE") == "" {
		return results, nil
	}
	more, err := d.checkStore(ctx)
	return append(results, more...), err
}

// clockSkewMax is the difference between this machine's clock and the server's above which doctor
// warns. Skew matters because the server rejects event times too far in its future. The server's
// time comes from the HTTP Date header, so the limit allows for one-second precision.
const clockSkewMax = 5 * time.Second

// checkHealth runs the checks that need no API key, and reports whether the server is up.
func (d *doctor) checkHealth(ctx context.Context) ([]checkResult, bool) {
	before := d.sys.Now()
	alive, err := d.get(ctx, "/livez")
	after := d.sys.Now()
	if err != nil {
		return []checkResult{{"server", statusFail, err.Error()}}, false
	}
	if alive.status != http.StatusOK {
		return []checkResult{{"server", statusFail, fmt.Sprintf("%s/livez: HTTP status %d; is this a warifu server?", d.client.Server(), alive.status)}}, false
	}
	results := []checkResult{{"server", statusOK, d.client.Server()}, checkClockSkew(alive.date, before, after)}
	ready, err := d.get(ctx, "/readyz?verbose&strict")
	switch {
	case err != nil:
		results = append(results, checkResult{"ready", statusFail, err.Error()})
	case ready.status != http.StatusOK:
		results = append(results, d.explainStrictFailure(ctx, strings.Join(strings.Fields(ready.body), " "))...)
	default:
		results = append(results, checkResult{"ready", statusOK, strings.Join(strings.Fields(ready.body), " ")})
	}
	return slices.Concat(results, checkServerStoreTime(ready.body), checkServerJournal(ready.body)), true
}

// explainStrictFailure tells a server that is not ready from one that still gets traffic although
// a check fails, as with a full disk.
func (d *doctor) explainStrictFailure(ctx context.Context, checks string) []checkResult {
	if plain, err := d.get(ctx, "/readyz"); err != nil || plain.status != http.StatusOK {
		return []checkResult{{"ready", statusFail, checks}}
	}
	return []checkResult{
		{"ready", statusOK, "the server accepts requests"},
		{"health", statusFail, strings.TrimSuffix(checks, " not ready")},
	}
}

func checkClockSkew(date time.Time, before, after time.Time) checkResult {
	if date.IsZero() {
		return checkResult{"clock", statusWarn, "the server's response has no Date header"}
	}
	// The Date header is truncated to whole seconds, so add the average error.
	off := date.Add(500 * time.Millisecond).Sub(before.Add(after.Sub(before) / 2))
	if off.Abs() > clockSkewMax {
		return checkResult{"clock", statusWarn,
			fmt.Sprintf("the server's clock differs by %v; this matters for event times, which the server compares with its clock", off.Round(time.Second))}
	}
	return checkResult{"clock", statusOK, fmt.Sprintf("within %v of the server's clock", clockSkewMax)}
}

func (d *doctor) checkAPI(ctx context.Context) []checkResult {
	api, err := d.client.Claims()
	if err != nil {
		return []checkResult{{"api key", statusFail, err.Error()}}
	}
	start := d.sys.Now()
	policy, err := api.GetPolicy(ctx, &warifuv1.GetPolicyRequest{Consumer: doctorConsumer})
	accepted := "accepted"
	switch {
	case connect.CodeOf(err) == connect.CodePermissionDenied: // the key is valid but lacks this permission
		accepted = "accepted, but not permitted to claim events of " + doctorConsumer
	case err != nil && exit.CodeOf(d.client.WrapError(err)) != exit.Usage: // a usage error only means that the tenant rejects undeclared consumers
		return []checkResult{{"api key", statusFail, err.Error()}}
	}
	results := []checkResult{
		{"api key", statusOK, accepted},
		{"round trip", statusOK, d.sys.Now().Sub(start).Round(10 * time.Microsecond).String()},
	}
	if v := policy.GetProtocolVersion(); policy != nil && v != system.ProtocolVersion {
		results = append(results, checkResult{"protocol", statusFail, fmt.Sprintf("the server uses version %d, but this client uses %d", v, system.ProtocolVersion)})
	} else {
		results = append(results, checkResult{"protocol", statusOK, fmt.Sprintf("version %d; this client is warifu %s", system.ProtocolVersion, d.sys.Build().Version)})
	}
	if d.write {
		results = append(results, d.checkWrite(ctx))
	}
	return results
}

const doctorConsumer = "warifu-doctor"

// checkWrite claims and completes a new event in one durable write.
func (d *doctor) checkWrite(ctx context.Context) checkResult {
	client, err := d.client.SDK()
	if err != nil {
		return checkResult{"write", statusFail, err.Error()}
	}
	start := d.sys.Now()
	resp, err := client.Record(ctx, warifu.Event{Consumer: doctorConsumer, ID: uuid.New().String()}, warifu.Completion{})
	took := d.sys.Now().Sub(start)
	if err = errors.Join(err, client.Close()); err != nil {
		return checkResult{"write", statusFail, err.Error()}
	}
	if !resp.Grant.Recorded {
		return checkResult{"write", statusFail, "a new event got the unexpected decision " + resp.Decision.String()}
	}
	return checkResult{"write", statusOK, "claimed and completed in " + took.Round(10*time.Microsecond).String()}
}
