package e2e

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/internal/subprocess"
)

// shared is one `warifu dev` for all tests that need only a tenant. The first of them starts it.
var shared struct {
	once    sync.Once
	dir     string
	server  *subprocess.Dev
	err     error
	tenants atomic.Int64
}

func startSharedServer(f *workDir) (err error) {
	if shared.dir, err = os.MkdirTemp("", "warifu-e2e-"); err != nil {
		return err
	}
	cmd := subprocess.DevCommand(f.path("warifu"), shared.dir)
	cmd.Env = f.env
	shared.server, err = subprocess.StartDev(context.Background(), cmd)
	return err
}

func stopSharedServer() {
	if shared.server != nil {
		shared.server.Kill()
	}
	_ = os.RemoveAll(shared.dir) // the tests are over
}

// newTenantWorkDir returns a directory whose commands use a new tenant of the shared server. The
// returned server can only be called. A test that stops or reconfigures one needs newDevWorkDir.
func newTenantWorkDir(t *testing.T) (*workDir, *process) {
	t.Helper()
	f := newWorkDir(t)
	shared.once.Do(func() { shared.err = startSharedServer(f) })
	if shared.err != nil {
		t.Fatal(shared.err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("output of the shared server:\n%s", shared.server.Tail())
		}
	})
	f.setenv("WARIFU_URL="+shared.server.URL, "WARIFU_API_KEY_FILE="+filepath.Join(shared.dir, filepath.Base(operatorKeyFile)))
	tenant := fmt.Sprint("tenant-", shared.tenants.Add(1))
	f.warifu("tenants", "create", tenant, "--reason", "test").Want(t, exit.OK, "", "")
	var key struct{ Secret string }
	create := []string{"keys", "create", "--tenant", tenant, "--scope", "claim,read,resolve", "--reason", "test", "-o", "json"}
	created := f.warifu(create...)
	if created.Code == exit.Precondition { // a disk stall outlasted the call, and its resend cannot return the secret
		created = f.warifu(create...)
	}
	created.Decode(t, &key)
	f.setenv("WARIFU_API_KEY_FILE=" + f.write("tenant.key", key.Secret))
	return f, &process{t: t, url: shared.server.URL, key: key.Secret}
}
