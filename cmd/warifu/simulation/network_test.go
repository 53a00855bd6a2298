package simulation

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// healthCheckDelay is how long the balancer takes to notice a frozen host.
const healthCheckDelay = 2 * time.Second

var errRefused = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

// network connects processes through TCP balancers.
type network struct {
	random
	tls     *tls.Config // of the servers; nil without HTTPS
	links   sync.Map    // of *link
	callers sync.Map    // process ID to *process
}

// newNetwork replaces http.DefaultTransport for the test. The SDK copies its dialer and
// roots, so the simulation runs the transport that users get.
func newNetwork(sim *simulation) *network {
	n := &network{random: sim.plan.fork()}
	original := http.DefaultTransport
	sim.t.Cleanup(func() { http.DefaultTransport = original })
	transport := &http.Transport{ForceAttemptHTTP2: true, IdleConnTimeout: 90 * time.Second, TLSHandshakeTimeout: 10 * time.Second}
	transport.DialContext = func(ctx context.Context, _, addr string) (net.Conn, error) {
		id, _, _ := strings.Cut(addr, ".")
		caller, _ := n.callers.Load(id)
		from, _ := caller.(*process)
		ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
		defer cancel()
		if from != nil && !from.partitioned.awaitClear(ctx) {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
		return n.balance(from, sim.servers)
	}
	if sim.plan.https {
		n.tls, transport.TLSClientConfig = selfSigned(sim)
	}
	http.DefaultTransport = transport
	return n
}

func selfSigned(sim *simulation) (server, client *tls.Config) {
	public, private, err := ed25519.GenerateKey(nil)
	sim.check(err)
	template := &x509.Certificate{DNSNames: []string{"*.warifu.test"}, NotAfter: time.Now().AddDate(1, 0, 0)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	sim.check(err)
	leaf, err := x509.ParseCertificate(der)
	sim.check(err)
	// P-256 is the fastest key exchange in Go, and a run has thousands of handshakes.
	client = &tls.Config{RootCAs: x509.NewCertPool(), CurvePreferences: []tls.CurveID{tls.CurveP256}}
	client.RootCAs.AddCert(leaf)
	return &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}}, NextProtos: []string{"h2", "http/1.1"}}, client
}

// warifuURL has the caller in its host name, so that the dialer knows whose faults apply.
// The caller is nil for the operator.
func (n *network) warifuURL(caller *process) string {
	scheme, name := "http", "operator"
	if n.tls != nil {
		scheme = "https"
	}
	if caller != nil {
		name = caller.id
		n.callers.Store(name, caller)
	}
	return scheme + "://" + name + ".warifu.test"
}

// balance connects to a healthy host. Like a TCP balancer, it leaves existing connections alone.
func (n *network) balance(from *process, hosts []*host) (net.Conn, error) {
	var healthy []*process
	for _, h := range hosts {
		if p := h.current.Load(); p.listening() && !h.paused.activeFor(healthCheckDelay) {
			healthy = append(healthy, p)
		}
	}
	if len(healthy) == 0 {
		return nil, errRefused
	}
	to := pick(n.random, healthy...)
	return n.connect(from, to, to.listener)
}

func (p *process) listening() bool {
	return p != nil && p.serving.Err() == nil && p.listener.accepting.Load()
}

func (n *network) connect(from, to *process, port *listener) (net.Conn, error) {
	if from != nil && from.exited() {
		return nil, errRefused
	}
	l := &link{network: n, latency: n.between(100*time.Microsecond, 10*time.Millisecond)}
	l.changed.L = l
	l.client, l.server = &conn{link: l, owner: from}, &conn{link: l, owner: to}
	l.client.peer, l.server.peer = l.server, l.client
	select {
	case port.conns <- l.server:
		n.links.Store(l, nil)
		return l.client, nil
	case <-port.closed:
		return nil, errRefused
	}
}

// each calls change with every link locked in turn.
func (n *network) each(change func(*link)) {
	for key := range n.links.Range {
		l := key.(*link)
		l.update(func() { change(l) })
	}
}

func (n *network) disconnect(p *process) {
	_ = p.listener.Close()
	n.each(func(l *link) { l.reset = l.reset || l.client.owner == p || l.server.owner == p })
}

type listener struct {
	conns     chan net.Conn
	closed    chan struct{}
	once      sync.Once
	accepting atomic.Bool
}

func newListener() *listener {
	return &listener{conns: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *listener) Accept() (net.Conn, error) {
	l.accepting.Store(true)
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (*listener) Addr() net.Addr { return address }
