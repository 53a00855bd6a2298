// Package devclient gives the tests of the adapter modules a client of a real server process.
// With warifutest, each of those modules would require the server's dependencies and compile them
// again at its own versions.
package devclient

import (
	"testing"

	"github.com/warifu/warifu/internal/subprocess"
	"github.com/warifu/warifu/internal/testbinary"
	warifu "github.com/warifu/warifu/sdk/go"
)

// New starts `warifu dev` with an empty store, and returns its client. Both stop when the test ends.
func New(t testing.TB, opts ...warifu.Option) *warifu.Client {
	t.Helper()
	server := subprocess.MustStartDev(t, subprocess.DevCommand(testbinary.Path(t), t.TempDir()))
	client, err := warifu.New(server.URL, append([]warifu.Option{warifu.WithAPIKey(server.Key)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	})
	return client
}
