package loadcmd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"
	"uuid"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/loadtest/drive"
	"github.com/warifu/warifu/loadtest/lab"
	loadrun "github.com/warifu/warifu/loadtest/run"
	"github.com/warifu/warifu/loadtest/scenario"
	"github.com/warifu/warifu/loadtest/scrape"
	warifu "github.com/warifu/warifu/sdk/go"
)

type runFlags struct {
	client      client.Flags
	keys        []string // tenant=file
	metrics     string
	out         string
	seed        uint64
	force       bool
	allowHost   string
	quiet       bool
	distributed distributedFlags
	lab         *lab.Lab // nil unless the scenario starts its own servers
}

func newLoadtestRun(sys *system.System) *cobra.Command {
	var f runFlags
	cmd := &cobra.Command{
		Use: "run SCENARIO", Short: "Run a load test scenario and write a report", Args: cobra.ExactArgs(1), ValidArgsFunction: completeScenario,
		Long: `Runs SCENARIO, which is a YAML file or the name of a built-in scenario. It writes
<out>.html to read in a browser, and <out>.json for 'warifu loadtest compare' and
'warifu plan capacity'. loadtest/README.md describes the scenarios and the format.

` + scenarioHelp() + `

The generator sends claims on schedule, without waiting for earlier responses.
It checks the responses against Warifu's guarantees, such as one winner per event
and replays that match the stored result. The exit code is 1 if a guarantee is
violated, a threshold is missed or the run is interrupted.

To protect production data, consumers must have the label "loadtest" unless you
pass --force. The server must be on this machine unless you pass --allow-host.

A scenario with a lab section starts dedicated servers in a temporary directory,
injects its faults into them, and removes them afterwards.

If one process cannot generate the load, --processes splits it across several
and merges their reports. To use several machines, start one process on each with
the same --start-at, --run-id, --seed and --of, and a different --process. Then
combine the reports with 'warifu loadtest merge'.`,
		Example: `  warifu loadtest run steady --api-key-file warifu-data/dev.key
  warifu loadtest run spike --processes 4 --out spike
  warifu loadtest run orders.yaml --out orders
  warifu loadtest run failure-kill-server`,
	}
	f.client.Bind(sys, cmd)
	flags := cmd.Flags()
	flags.StringArrayVar(&f.keys, "key", nil, "API key file of a tenant in the scenario, as TENANT=FILE (repeatable)")
	flags.StringVar(&f.metrics, "metrics", "", "URL of the server's metrics (default: /metrics on the server, if available)")
	flags.StringVar(&f.out, "out", "report", "path of the report files, without .html or .json")
	flags.Uint64Var(&f.seed, "seed", 0, "random seed for arrivals and events (0 = choose one and record it in the report)")
	flags.BoolVar(&f.force, "force", false, `allow consumers that do not have the label "loadtest"`)
	flags.BoolVarP(&f.quiet, "quiet", "q", false, "do not show progress")
	flags.StringVar(&f.allowHost, "allow-host", "", "remote host that the load test may target")
	f.distributed.bind(flags)
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return f.run(cmd.Context(), sys, args[0]) }
	return cmd
}

func (f *runFlags) run(ctx context.Context, sys *system.System, file string) error {
	s, err := readScenario(file)
	if err != nil {
		return err
	}
	if err := f.distributed.validate(f.seed, s); err != nil {
		return err
	}
	if err := checkReportWritable(f.out); err != nil {
		return err
	}
	ctx, stopSignals := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM) // an interrupted run still writes its report
	defer stopSignals()
	context.AfterFunc(ctx, stopSignals) // a second signal exits immediately
	if f.distributed.processes > 1 {
		return f.runProcesses(ctx, sys, s, file)
	}
	return f.withLab(ctx, sys, s, func() error { return f.runScenario(ctx, sys, s) })
}

func (f *runFlags) runScenario(ctx context.Context, sys *system.System, s *scenario.Scenario) error {
	if err := f.checkHostAllowed(f.client.Server()); err != nil {
		return err
	}
	config, closeAll, err := f.config(ctx, sys, s)
	if err != nil {
		return err
	}
	defer closeAll()
	r, err := loadrun.New(*config)
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	rep, err := r.Do(ctx)
	if rep == nil {
		return f.withExitCode(err)
	}
	return errors.Join(f.withExitCode(err), f.publish(sys, rep))
}

func (f *runFlags) withExitCode(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, loadrun.ErrLate):
		return exit.With(exit.Usage, err)
	case errors.Is(err, loadrun.ErrNotForLoadTests):
		return exit.With(exit.Denied, fmt.Errorf("%w; add the label with `warifu consumers put … --label %s`, or pass --force", err, loadrun.Label))
	case client.IsAny(err, warifu.ErrUnauthenticated, warifu.ErrPermissionDenied):
		return exit.With(exit.Denied, err)
	case client.IsAny(err, warifu.ErrUnavailable, warifu.ErrOverloaded):
		return exit.With(exit.Unavailable, fmt.Errorf("%s: %w", f.client.Server(), err))
	}
	return f.client.WrapError(err)
}

// checkHostAllowed rejects a remote server unless --allow-host names it.
func (f *runFlags) checkHostAllowed(server string) error {
	if err := client.CheckServerURL(server); err != nil {
		return err
	}
	u, err := url.Parse(server)
	if err != nil {
		return exit.Usagef("--url: %w", err)
	}
	host := u.Hostname()
	if ip := net.ParseIP(host); host == "localhost" || ip.IsLoopback() || host == f.allowHost {
		return nil
	}
	return exit.Usagef("%s is not this machine, and a load test can overload it; pass --allow-host %s to confirm", host, host)
}

func (f *runFlags) config(ctx context.Context, sys *system.System, s *scenario.Scenario) (*loadrun.Config, func(), error) {
	targets, closeAll, err := f.targets(s)
	if err != nil {
		return nil, nil, err
	}
	seed := f.seed
	id := uuid.New()
	for i := 0; i < 8 && f.seed == 0; i++ {
		seed = seed<<8 | uint64(id[i])
	}
	c := &loadrun.Config{
		Scenario: s, Targets: targets, URL: f.client.Server(), Seed: seed, RunID: id.String()[:8], Processes: 1,
		Force: f.force, Rest: 2 * time.Second, Clock: sys.Now, CPU: ownCPU, Generator: f.generator(sys.Build()),
	}
	if err := f.distributed.applyTo(sys, c); err != nil {
		closeAll()
		return nil, nil, exit.With(exit.Usage, err)
	}
	if f.distributed.process == 0 { // only process 0 scrapes metrics and shows progress
		if c.Scrape, c.Metrics, err = f.scraper(ctx); err != nil {
			closeAll()
			return nil, nil, err
		}
		if !f.quiet {
			f.distributed.announce(sys)
			c.Observe = newProgressDisplay(sys, s).observe
		}
	}
	if f.lab != nil {
		c.Lab, c.Troubles, c.Store = f.lab, f.lab, s.Lab.Store
		c.Scrape = f.lab.Scrape
	}
	return c, closeAll, nil
}

// targets creates a client for each tenant in the scenario, and a function that closes them.
func (f *runFlags) targets(s *scenario.Scenario) (map[string]*drive.Target, func(), error) {
	targets := map[string]*drive.Target{}
	closeAll := func() {
		for _, t := range targets {
			_ = t.Close() // a close error cannot affect the report
		}
	}
	files := map[string]string{}
	for _, given := range f.keys {
		name, file, ok := strings.Cut(given, "=")
		if !ok {
			return nil, nil, exit.Usagef("--key %q: must be TENANT=FILE", given)
		}
		if name == "" || !slices.ContainsFunc(s.Streams, func(x scenario.Stream) bool { return x.Tenant == name }) {
			return nil, nil, exit.Usagef("--key %q: the scenario has no stream for tenant %q", given, name)
		}
		files[name] = file
	}
	roundTripper, err := f.client.RoundTripper()
	if err != nil {
		return nil, nil, err
	}
	transport, _ := roundTripper.(*http.Transport) // nil selects the default transport
	for i := range s.Streams {
		name := s.Streams[i].Tenant
		if targets[name] != nil {
			continue
		}
		key, err := f.keyOf(name, files)
		if err != nil {
			closeAll()
			return nil, nil, err
		}
		keyFile := files[name]
		if name == "" {
			keyFile = f.client.KeyPath()
		}
		target, err := drive.NewTarget(drive.TargetConfig{
			URL: f.client.Server(), Key: key, KeyFile: keyFile, Transport: transport, Through: f.balancer(s), Timeout: f.client.Timeout,
		})
		if err != nil { // creating a client sends no request, so the cause must be an invalid flag
			closeAll()
			return nil, nil, exit.With(exit.Usage, err)
		}
		targets[name] = target
	}
	return targets, closeAll, nil
}

func (f *runFlags) keyOf(tenant string, files map[string]string) (string, error) {
	if tenant == "" {
		return f.client.Key()
	}
	if files[tenant] == "" {
		return "", exit.Usagef("the scenario has a stream for tenant %q; pass its API key with --key %s=FILE", tenant, tenant)
	}
	return client.ReadKey(files[tenant])
}

// scraper returns a function that reads the server's metrics, and their URL. Without --metrics it
// tries /metrics on the API address, which `warifu dev` serves.
func (f *runFlags) scraper(ctx context.Context) (func(context.Context) (*scrape.Sample, error), string, error) {
	at := f.metrics
	if u, err := url.Parse(at); at != "" && (err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" || u.User != nil) {
		return nil, "", exit.Usagef("--metrics: must be http://HOST:PORT/PATH or https://HOST:PORT/PATH, without credentials, " +
			"because the URL appears in the report")
	}
	if at == "" {
		at = strings.TrimSuffix(f.client.Server(), "/") + "/metrics"
	}
	roundTripper, err := f.client.RoundTripper()
	if err != nil {
		return nil, "", err
	}
	remote := &http.Client{Transport: roundTripper, CheckRedirect: client.NoRedirect}
	get := func(ctx context.Context) (*scrape.Sample, error) { return scrape.Get(ctx, remote, at) }
	if _, err := get(ctx); err != nil {
		if f.metrics != "" {
			return nil, "", exit.With(exit.Unavailable, err)
		}
		return nil, "", nil // the report notes that metrics were unavailable
	}
	return get, at, nil
}
