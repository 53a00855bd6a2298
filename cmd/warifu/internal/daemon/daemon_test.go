package daemon

import (
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/server"
	"github.com/warifu/warifu/server/tenant"
)

// metricsOnAPI is the setting of `warifu dev`. The API listener never serves profiles.
func TestAPIListenerServesMetricsOnlyOnLoopback(t *testing.T) {
	t.Parallel()
	store := clitest.OpenEmbedded(t, t.TempDir())
	defer store.Close() //nolint:errcheck // nothing is written
	table, err := tenant.NewTable(nil)
	if err != nil {
		t.Fatal(err)
	}
	srv, err := server.New(server.Config{Store: store, Directory: tenant.NewDirectory(table), Clock: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	d := &daemon{config: &config.Config{}, metricsOnAPI: true}
	for ip, metrics := range map[string]int{"127.0.0.1": http.StatusOK, "0.0.0.0": http.StatusNotFound, "192.0.2.1": http.StatusNotFound} {
		handler := d.handler(srv, &net.TCPAddr{IP: net.ParseIP(ip)})
		for path, want := range map[string]int{"/metrics": metrics, "/debug/pprof/": http.StatusNotFound, "/livez": http.StatusOK} {
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil))
			if w.Code != want {
				t.Errorf("%s of a listener on %s: %d, want %d", path, ip, w.Code, want)
			}
		}
	}
}
