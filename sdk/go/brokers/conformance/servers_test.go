package conformance

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	"github.com/warifu/warifu/sdk/go/shared/poll"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

var (
	repository, _ = filepath.Abs("../../../..")
	tools         = filepath.Join(repository, ".tools")

	scratch string
	running struct {
		sync.Mutex
		stops []func()
	}
)

func TestMain(m *testing.M) {
	if config := os.Getenv(workerEnv); config != "" {
		os.Exit(runWorker(config))
	}
	var err error
	if scratch, err = os.MkdirTemp("", "warifu-brokers-"); err != nil {
		panic(err)
	}
	code := testdb.Run(m)
	for _, stop := range running.stops {
		stop()
	}
	_ = os.RemoveAll(scratch)
	os.Exit(code)
}

func atExit(stop func()) {
	running.Lock()
	defer running.Unlock()
	running.stops = append(running.stops, stop)
}

// server is a broker that can be killed and started again on its data.
type server struct {
	url   string
	start func() error
	kill  func()
}

// sharedServer starts a server on first use and keeps it until the tests end.
func sharedServer(name string, prepare func(dir, port string) (*server, error)) func() (*server, error) {
	return sync.OnceValues(func() (*server, error) {
		dir := filepath.Join(scratch, name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return nil, err
		}
		s, err := prepare(dir, freePort())
		if err == nil {
			atExit(s.kill)
			err = s.start()
		}
		if err != nil {
			return nil, fmt.Errorf("start %s (make broker-test installs it): %w", name, err)
		}
		return s, nil
	})
}

// newServerProcess returns a server that is ready once it listens on port.
func newServerProcess(scheme, port string, env []string, args ...string) *server {
	address := "127.0.0.1:" + port
	var p *subprocess.Process
	start := func() (err error) {
		if p, err = subprocess.Start(command(env, args...)); err != nil {
			return err
		}
		return p.AwaitTCP(context.Background(), address)
	}
	return &server{scheme + "://" + address, start, func() {
		if p != nil {
			p.Kill()
		}
	}}
}

func command(env []string, args ...string) *exec.Cmd {
	cmd := subprocess.Command(args[0], args[1:]...)
	cmd.Env = append(cmd.Env, env...)
	return cmd
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}

// freePort panics, because the shared servers start outside of any test.
func freePort() string {
	port, err := subprocess.FreePort()
	if err != nil {
		panic(err)
	}
	return port
}

// warifuServer is a `warifu dev` server that can be killed and started again on its data.
type warifuServer struct {
	*subprocess.Dev
	binary, data, address string
}

// startWarifu starts a server that has only the consumer "hold".
func startWarifu(dir string) (*warifuServer, error) {
	binary, err := testbinary.Build()
	if err != nil {
		return nil, err
	}
	w := &warifuServer{binary: binary, data: filepath.Join(dir, "warifu"), address: "127.0.0.1:" + freePort()}
	if err := w.start(); err != nil {
		return nil, err
	}
	atExit(func() { w.Kill() })
	return w, w.declare("hold", "HOLD", shortLease)
}

func (w *warifuServer) start() error {
	dev, err := subprocess.StartDev(context.Background(), subprocess.DevCommand(w.binary, w.data, "--listen", w.address))
	if err == nil {
		w.Dev = dev
	}
	return err
}

// declare creates a consumer. After an expired lease, "REGRANT" grants the event again, and "HOLD"
// leaves it to an operator.
func (w *warifuServer) declare(consumer, onLeaseLoss string, lease time.Duration, flags ...string) error {
	args := []string{
		w.binary, "consumers", "put", consumer, "--reason", "set-up", "--yes", "--timeout", "1m",
		"--on-lease-loss", onLeaseLoss, "--lease-default", lease.String(),
	}
	return run(command(w.ClientEnv(), append(args, flags...)...))
}

var sharedWarifu = sync.OnceValues(func() (*warifuServer, error) {
	w, err := startWarifu(scratch)
	if err != nil {
		return nil, err
	}
	return w, errors.Join(w.declare("orders", "HOLD", longLease), w.declare("regrant", "REGRANT", shortLease))
})

// natsProgram returns a JetStream server that keeps its data in dir.
func natsProgram(dir, port string, flags ...string) *server {
	args := []string{filepath.Join(tools, "brokers/nats/nats-server"), "-js", "-a", "127.0.0.1", "-p", port, "-sd", dir}
	return newServerProcess("nats", port, nil, append(args, flags...)...)
}

var natsServer = sharedServer("nats", func(dir, port string) (*server, error) { return natsProgram(dir, port), nil })

func redisProgram(binary string) func(dir, port string) (*server, error) {
	return func(dir, port string) (*server, error) {
		return newServerProcess("redis", port, nil, binary, "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", "", "--appendonly", "yes"), nil
	}
}

var (
	redisServer  = sharedServer("redis", redisProgram("redis-server"))
	redis8Server = sharedServer("redis8", redisProgram(filepath.Join(tools, "brokers/redis8/bin/redis-server")))
)

// syncEveryWrite lasts until Redis restarts. By default, Redis confirms writes that it
// keeps in memory while a background fsync runs, so a kill can lose them.
func syncEveryWrite(t *testing.T, redis *server) {
	t.Helper()
	client := connectRedis(redis.url)
	check(t, errors.Join(client.ConfigSet(t.Context(), "appendfsync", "always").Err(), client.Close()))
}

var rabbitEnv []string // lets rabbitmqctl reach the shared server

var rabbitServer = sharedServer("rabbitmq", func(dir, port string) (node *server, err error) {
	epmd, epmdPort := epmdProgram()
	atExit(epmd.kill)
	node, rabbitEnv, err = rabbitProgram(dir, "test", port, epmdPort, "max_message_size = 500000\n"+rabbitUsers(dir))
	return node, errors.Join(err, epmd.start())
})

// epmdProgram returns Erlang's name server. RabbitMQ would start one as a daemon that outlives the tests.
func epmdProgram() (_ *server, port string) {
	port = freePort()
	return newServerProcess("tcp", port, []string{"ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + port}, filepath.Join(tools, "brokers/rabbitmq/bin/epmd")), port
}

// rabbitProgram returns a node, and the environment that lets rabbitmqctl reach it. The nodes of a cluster share dir.
func rabbitProgram(dir, name, port, epmdPort, config string) (_ *server, env []string, _ error) {
	prefix, file := filepath.Join(tools, "brokers/rabbitmq"), filepath.Join(dir, name)
	config += "listeners.tcp.1 = 127.0.0.1:" + port + "\ndistribution.listener.interface = 127.0.0.1\ndisk_free_limit.absolute = 1MB\n"
	err := errors.Join(os.WriteFile(file+".conf", []byte(config), 0o600), os.WriteFile(file+".plugins", []byte("[]."), 0o600))
	env = []string{
		"PATH=" + prefix + "/bin:" + os.Getenv("PATH"), "HOME=" + dir, "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + epmdPort,
		"ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}", "RABBITMQ_NODENAME=" + name + "@localhost",
		"RABBITMQ_DIST_PORT=" + freePort(), "RABBITMQ_PID_FILE=" + file + ".pid",
		"RABBITMQ_CONFIG_FILE=" + file + ".conf", "RABBITMQ_ENABLED_PLUGINS_FILE=" + file + ".plugins",
		"RABBITMQ_MNESIA_BASE=" + dir + "/data", "RABBITMQ_LOG_BASE=" + dir + "/log",
		"ERL_AFLAGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none",               // busy waiting makes Erlang very slow on a loaded machine
		"RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS=-rabbit channel_tick_interval 500", // the tick checks consumer timeouts
		"RUNNING_UNDER_SYSTEMD=true",                                            // makes the script exec the server, so that it is our child
	}
	node := newServerProcess("amqp", port, env, prefix+"/lib/rabbitmq/sbin/rabbitmq-server")
	listen := node.start
	// RabbitMQ listens before it has booted. Deleting a classic queue in that time corrupts the next one of its name.
	node.start = func() error {
		boots := func() int {
			log, _ := os.ReadFile(dir + "/log/" + name + "@localhost.log") // none before the first start
			return bytes.Count(log, []byte("Time to start RabbitMQ"))
		}
		before := boots()
		if err := listen(); err != nil {
			return err
		}
		return poll.UntilTrue(context.Background(), func() bool { return boots() > before })
	}
	return node, env, err
}

func rabbitmqctl(env []string, args ...string) error {
	return run(command(env, append([]string{filepath.Join(tools, "brokers/rabbitmq/lib/rabbitmq/sbin/rabbitmqctl")}, args...)...))
}

// motoServer keeps its queues in memory, so a proxy that drops every connection stands
// in for a restart.
var motoServer = sharedServer("moto", func(_, port string) (*server, error) {
	moto := newServerProcess("http", port, []string{"AWS_EC2_METADATA_DISABLED=true", "MOTO_DISABLE_GLOBAL_CORS=true"},
		filepath.Join(tools, "brokers/moto/bin/python"), "testdata/moto_server.py", port)
	atExit(moto.kill)
	target, _ := url.Parse(moto.url)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.ErrorHandler = func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) }
	var down atomic.Bool
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			panic(http.ErrAbortHandler)
		}
		proxy.ServeHTTP(w, r)
	}))
	atExit(front.Close)
	return &server{front.URL, func() error { down.Store(false); return nil }, func() { down.Store(true); front.CloseClientConnections() }}, moto.start()
})

// must(f())(t) returns f's value, and fails the test on its error.
func must[T any](value T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		check(t, err)
		return value
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
