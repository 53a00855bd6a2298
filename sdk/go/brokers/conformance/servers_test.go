package conformance

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/sdk/go/brokers/conformance/internal/local"
	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

var (
	repository, _ = filepath.Abs("../../../..")
	tools         = filepath.Join(repository, ".tools")
	warifuBinary  = filepath.Join(tools, "bin", "warifu")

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

// shared starts a server on first use and keeps it until the tests end.
func shared(name string, prepare func(dir, port string) (*server, error)) func() (*server, error) {
	return sync.OnceValues(func() (*server, error) {
		dir := filepath.Join(scratch, name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			return nil, err
		}
		s, err := prepare(dir, local.FreePort(context.Background()))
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

func program(scheme, dir, port string, env []string, args ...string) *server {
	p := &local.Process{Args: args, Env: env, Log: filepath.Join(dir, filepath.Base(args[0])+".log")}
	address := "127.0.0.1:" + port
	return &server{scheme + "://" + address, func() error { return p.Serve(context.Background(), address) }, p.Kill}
}

var sharedWarifu = sync.OnceValues(func() (*local.Warifu, error) {
	w, err := local.StartWarifu(context.Background(), warifuBinary, scratch)
	if err != nil {
		return nil, err
	}
	atExit(w.Kill)
	return w, declareHold(w)
})

var natsServer = shared("nats", func(dir, port string) (*server, error) {
	return program("nats", dir, port, nil, filepath.Join(tools, "brokers/nats/nats-server"), "-js", "-a", "127.0.0.1", "-p", port, "-sd", dir), nil
})

func redisProgram(binary string) func(dir, port string) (*server, error) {
	return func(dir, port string) (*server, error) {
		return program("redis", dir, port, nil, binary, "--bind", "127.0.0.1", "--port", port, "--dir", dir, "--save", "", "--appendonly", "yes"), nil
	}
}

var (
	redisServer  = shared("redis", redisProgram("redis-server"))
	redis8Server = shared("redis8", redisProgram(filepath.Join(tools, "brokers/redis8/bin/redis-server")))
)

// syncEveryWrite lasts until Redis restarts. By default, Redis confirms writes that it
// keeps in memory while a background fsync runs, so a kill can lose them.
func syncEveryWrite(t *testing.T, redis *server) {
	t.Helper()
	client := connectRedis(redis.url)
	check(t, errors.Join(client.ConfigSet(t.Context(), "appendfsync", "always").Err(), client.Close()))
}

var rabbitEnv []string // lets rabbitmqctl reach the shared server

var rabbitServer = shared("rabbitmq", func(dir, port string) (*server, error) {
	prefix, epmdPort := filepath.Join(tools, "brokers/rabbitmq"), local.FreePort(context.Background())
	config := "listeners.tcp.1 = 127.0.0.1:" + port + "\ndistribution.listener.interface = 127.0.0.1\nmax_message_size = 500000\ndisk_free_limit.absolute = 1MB\n"
	config += rabbitUsers(dir)
	if err := errors.Join(os.WriteFile(dir+"/rabbitmq.conf", []byte(config), 0o600), os.WriteFile(dir+"/plugins", []byte("[]."), 0o600)); err != nil {
		return nil, err
	}
	env := []string{
		"PATH=" + prefix + "/bin:" + os.Getenv("PATH"), "HOME=" + dir, "ERL_EPMD_ADDRESS=127.0.0.1", "ERL_EPMD_PORT=" + epmdPort,
		"ERL_FLAGS=-kernel inet_dist_use_interface {127,0,0,1}", "RABBITMQ_NODENAME=test@localhost",
		"RABBITMQ_DIST_PORT=" + local.FreePort(context.Background()), "RABBITMQ_PID_FILE=" + dir + "/pid",
		"RABBITMQ_CONFIG_FILE=" + dir + "/rabbitmq.conf", "RABBITMQ_ENABLED_PLUGINS_FILE=" + dir + "/plugins",
		"RABBITMQ_MNESIA_BASE=" + dir + "/data", "RABBITMQ_LOG_BASE=" + dir + "/log",
		"ERL_AFLAGS=+S 1 +sbwt none +sbwtdcpu none +sbwtdio none", // busy waiting makes Erlang very slow on a loaded machine
		"RUNNING_UNDER_SYSTEMD=true",                              // makes the script exec the server, so that it is our child
	}
	rabbitEnv = env
	// RabbitMQ would start epmd as a daemon that outlives the tests.
	epmd := program("tcp", dir, epmdPort, env, prefix+"/bin/epmd")
	atExit(epmd.kill)
	return program("amqp", dir, port, env, prefix+"/lib/rabbitmq/sbin/rabbitmq-server"), epmd.start()
})

// motoServer keeps its queues in memory, so a proxy that drops every connection stands
// in for a restart.
var motoServer = shared("moto", func(dir, port string) (*server, error) {
	moto := program("http", dir, port, []string{"AWS_EC2_METADATA_DISABLED=true"},
		filepath.Join(tools, "brokers/moto/bin/python"), "testdata/moto_server.py", "-H", "127.0.0.1", "-p", port)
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
