package e2e

import (
	"crypto/sha256"
	"encoding/hex"
	"os"
	"syscall"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// The server rejects a missing key, and a different key under the same ID. With the right key
// among its keys, it replays the stored result.
func TestEncryptedStoreStartsOnlyWithItsEncryptionKey(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	for name, key := range map[string][]byte{"kek": {1, 2, 3}, "other": {4, 5, 6}} {
		sum := sha256.Sum256(key)
		if err := os.WriteFile(f.path(name), []byte(hex.EncodeToString(sum[:])), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	p := f.startDev("--seal-key-files", "k1=kek")
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	f.spawn("once", "--consumer", "c", "--event-id", "e", "--", "echo", "a secret").Want(t, 0, "a secret", "")
	p.MustSignal(t, syscall.SIGTERM)
	p.wait()
	f.spawn("dev", "--listen", "127.0.0.1:0").Want(t, exit.Usage, "", "is not in seal_key_files")
	f.spawn("dev", "--listen", "127.0.0.1:0", "--seal-key-files", "k1=other").Want(t, exit.Usage, "", "cannot decrypt")
	f.spawn("dev", "--listen", "127.0.0.1:0", "--seal-key-files", "k2=other").Want(t, exit.Usage, "", "is not in seal_key_files")
	p = f.startDev("--seal-key-files", "k2=other,k1=kek")
	f.setenv("WARIFU_URL="+p.url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	f.spawn("once", "--consumer", "c", "--event-id", "e", "--", "echo", "another").Want(t, 0, "a secret", "")
	p.MustSignal(t, syscall.SIGTERM)
	p.wait()
}
