package e2e

import (
	"strconv"
	"testing"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// pay runs a payment once. It prints the given output, or that of the payment's first run.
func (f *workDir) pay(server *process, event, output string) clitest.Outcome {
	f.t.Helper()
	return f.spawn("once", "--url", server.url, "--api-key-file", f.path(teamKeyFile), "--consumer", "payments", "--event-id", event, "--", "echo", output)
}

func TestOlderCopyOfTheDataDirectoryRepeatsNoPayment(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	data := f.path("warifu-data")
	server := f.startDev()
	f.pay(server, "before", "first").Want(t, exit.OK, "first", "")
	server.kill()
	f.sh("tar -cf old.tar warifu-data").Want(t, exit.OK, "", "")
	server = f.startDev()
	f.pay(server, "lost", "second").Want(t, exit.OK, "second", "")
	server.kill()
	f.sh("rm -r warifu-data; tar -xf old.tar").Want(t, exit.OK, "", "")

	f.store("status", "--store", "pebble:"+data).Want(t, exit.OK, "locked", "")
	for _, args := range [][]string{
		{"dev", "--listen", "127.0.0.1:0", "--data", data},
		{"serve", "--listen", "127.0.0.1:0", "--metrics-listen", "", "--data", data},
		{"keys", "bootstrap", "--data", data, "--force", "--reason", "r"},
		{"backup", f.path("kept"), "--data", data},
		{"store", "copy", "--from", "pebble:" + data, "--to", "pebble:" + f.path("target")},
	} {
		f.spawn(args...).Want(t, exit.Precondition, "", "warifu store adopt")
	}
	f.warifu("doctor", "--data", data).Want(t, exit.Failed, "warifu store adopt", "")
	f.store("adopt", "--data", data, "--reason", "r").Want(t, exit.Usage, "", "--outdated")
	f.store("adopt", "--data", data, "--reason", "r", "--current", "--outdated").Want(t, exit.Usage, "", "--outdated")
	f.store("adopt", "--data", data, "--outdated").Want(t, exit.Usage, "", "--reason")
	f.store("adopt", "--data", f.path("nowhere"), "--reason", "r", "--outdated").Want(t, exit.NotFound, "", "")

	f.store("adopt", "--data", data, "--outdated", "--reason", "from the archive").Want(t, exit.OK, "The restore is marked", "")
	f.warifu("doctor", "--data", data).Want(t, exit.OK, "not a file copy", "")
	server = f.startDev()
	f.pay(server, "before", "again").Want(t, exit.OK, "first", "")
	f.pay(server, "lost", "again").Want(t, exit.OnceLater, "", "RESTORED")
	f.warifu("restore", "status", "--url", server.url, "--api-key-file", f.path("warifu-data/dev-platform.key")).Want(t, exit.OK, "from the archive", "")
}

func TestCurrentCopyOfTheDataDirectoryServesWithoutARestoreMark(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	adopt := []string{"adopt", "--data", f.path("warifu-data"), "--current", "--reason", "moved"}
	server := f.startDev()
	f.pay(server, "before", "first").Want(t, exit.OK, "first", "")
	server.kill()
	f.store(adopt...).Want(t, exit.Precondition, "", "not an unconfirmed copy")
	f.sh("mv warifu-data original; cp -Rp original warifu-data").Want(t, exit.OK, "", "")
	f.store(adopt...).Want(t, exit.OK, "adopted", "")
	server = f.startDev()
	f.pay(server, "before", "again").Want(t, exit.OK, "first", "")
	f.pay(server, "new", "second").Want(t, exit.OK, "second", "")
	f.warifu("audit", "list", "--url", server.url, "--api-key-file", f.path("warifu-data/dev-platform.key")).Want(t, exit.OK, "store.adopt", "")
}

// The second start finds files that everyone can read, as release 0.2.0 left them.
func TestOnlyTheOwnerCanReadWhatAServerWritesInOpenDirectories(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.sh("mkdir -m 755 warifu-data backups journal").Want(t, exit.OK, "", "")
	for run := range 2 {
		server := f.startDev("--backup-dir", f.path("backups"), "--journal", f.path("journal"))
		f.pay(server, strconv.Itoa(run), "secret").Want(t, exit.OK, "secret", "")
		f.warifu("backups", "make", "--url", server.url, "--api-key-file", f.path("warifu-data/dev-platform.key"), "--reason", "r").Want(t, exit.OK, "", "")
		server.kill()
		found := f.sh(`find warifu-data/* backups/* journal/* \( -perm -040 -o -perm -004 \) -print`)
		if found.Code != exit.OK || found.Stdout != "" {
			t.Errorf("run %d: other users can read these files, want none: %+v", run, found)
		}
		f.sh("chmod -R go+rX warifu-data/db warifu-data/[A-Z][A-Z]* warifu-data/wal.* backups/backup-*").Want(t, exit.OK, "", "")
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) // a backup is named after its second
	}
}
