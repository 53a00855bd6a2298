package conformance

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// A target is {broker adapter, queue type, TypeScript worker}. A scenario runs its workers as
// processes. Its verifyExactlyOnce methods check that each event that it sent had one effect.

var onePerAdapter = targetsWhere(func(g target) bool { return g.variant == "" || g.variant == "quorum" })

func TestUnreachableBrokerIsLogged(t *testing.T) {
	forEachTarget(t, onePerAdapter, func(t *testing.T, g target) { testNetworkFault(t, g, func(n *faultProxy) { n.down.Store(true) }) })
}

func TestSilentConnectionIsReplaced(t *testing.T) {
	forEachTarget(t, onePerAdapter, func(t *testing.T, g target) {
		if g.adapter != "jetstream" && g.adapter != "rabbitmq" && os.Getenv("WARIFU_SOAK") == "" {
			t.Skip("soak tier: waits for the client's own timeouts")
		}
		testNetworkFault(t, g, func(n *faultProxy) { n.epoch.Add(1) })
	})
}

func TestFrozenBrokerIsLogged(t *testing.T) {
	if os.Getenv("WARIFU_SOAK") == "" {
		t.Skip("soak tier: waits for the clients' timeouts")
	}
	forEachTarget(t, onePerAdapter, func(t *testing.T, g target) { testNetworkFault(t, g, func(n *faultProxy) { n.frozen.Store(true) }) })
}

// testNetworkFault injects a fault between a worker and its broker. The worker must log it or
// keep working, and run each event once after the fault ends.
func testNetworkFault(t *testing.T, g target, inject func(*faultProxy)) {
	t.Helper()
	s := newScenario(t, g, queueOptions{})
	direct := s.URL
	address := direct[strings.LastIndex(direct, "/")+1:]
	n := newFaultProxy(t, address)
	s.URL = strings.Replace(direct, address, n.address, 1)
	if g.adapter == "redis" {
		s.URL += "?read_timeout=5s" // the client's default is that short too
	}
	w := s.startWorker("")
	s.URL = direct
	s.sendRounds(1)
	s.awaitSettled()
	s.await("the acknowledgements", func() bool { return s.backlog() == 0 })

	before, started := len(w.Output()), time.Now()
	inject(n)
	s.sendRounds(1)
	// Some clients replace a silent connection before any call fails.
	s.await("a log line or progress", func() bool {
		return strings.Contains(w.Output()[before:], "retrying") || len(s.ledger("effect", "")) == len(s.events)
	})
	t.Log("noticed after", time.Since(started))
	n.down.Store(false)
	n.frozen.Store(false)
	s.verifyExactlyOnce()
	t.Log("recovered after", time.Since(started))
	s.stopWorker(w)
}

// basicCancel is the class and method of that AMQP frame.
var basicCancel = []byte{0, 60, 0, 30}

// RabbitMQ sends no basic.cancel if it takes the queue for down and forces its deletion.
func TestSilentlyDroppedSubscriptionIsReplaced(t *testing.T) {
	forEachTarget(t, []target{{"rabbitmq", "classic", false}, {"rabbitmq", "classic", true}}, func(t *testing.T, g target) {
		s := newScenario(t, g, queueOptions{})
		direct := s.URL
		n := newFaultProxy(t, strings.TrimPrefix(direct, "amqp://"))
		s.URL = "amqp://" + n.address
		s.startWorker("")
		s.URL = direct
		s.sendDistinct(1, 0)
		s.awaitSettled()
		// Delete and recreate the queue, while the proxy drops the frame that would notify the worker.
		n.cancels.Store(1)
		s.deleteQueue(s.Name)()
		s.sendDistinct(3, 0)
		s.verifyExactlyOnceUnordered()
		if n.cancels.Load() > 0 {
			t.Error("the proxy saw no basic.cancel")
		}
	})
}

// faultProxy is a TCP proxy in front of a broker.
type faultProxy struct {
	address string
	down    atomic.Bool  // closes every connection that carries data
	frozen  atomic.Bool  // delays all data
	epoch   atomic.Int32 // the clients of earlier epochs receive nothing, not even a close
	cancels atomic.Int32 // how many more of RabbitMQ's basic.cancel frames to drop
	clients sync.Map     // has each client's net.Conn as a key
}

func newFaultProxy(t *testing.T, broker string) *faultProxy {
	t.Helper()
	listener := must(new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0"))(t)
	n := &faultProxy{address: listener.Addr().String()}
	var all sync.WaitGroup
	t.Cleanup(func() { n.frozen.Store(false); _ = listener.Close(); all.Wait() })
	all.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			server, err := new(net.Dialer).DialContext(t.Context(), "tcp", broker)
			if err != nil {
				_ = client.Close()
				continue
			}
			n.clients.Store(client, nil)
			epoch := n.epoch.Load()
			for to, from := range map[net.Conn]net.Conn{client: server, server: client} {
				all.Go(func() {
					n.relay(to, from, epoch)
					if _ = server.Close(); n.epoch.Load() == epoch {
						_ = client.Close()
					}
				})
			}
			all.Go(func() { <-t.Context().Done(); _, _ = client.Close(), server.Close() })
		}
	})
	return n
}

// relay also replaces the address that Kafka advertises, or its clients would bypass the proxy.
func (n *faultProxy) relay(to, from net.Conn, epoch int32) {
	encode := func(address string) []byte {
		a := netip.MustParseAddrPort(address)
		return binary.BigEndian.AppendUint32([]byte(a.Addr().String()), uint32(a.Port()))
	}
	advertised, own, buffer := encode(from.RemoteAddr().String()), encode(n.address), make([]byte, 64<<10)
	for {
		size, err := from.Read(buffer)
		for n.frozen.Load() {
			time.Sleep(100 * time.Millisecond)
		}
		if err != nil || n.down.Load() || n.epoch.Load() != epoch {
			return
		}
		if size > 11 && bytes.Equal(buffer[7:11], basicCancel) && n.cancels.Add(-1) >= 0 {
			continue
		}
		_, _ = to.Write(bytes.ReplaceAll(buffer[:size], advertised, own)) // the other direction notices a close
	}
}
