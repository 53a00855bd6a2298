package pebble

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
)

// site is a working directory with a store in "data".
type site struct {
	t    *testing.T
	root string
}

func newSite(t *testing.T) site {
	t.Helper()
	return site{t, t.TempDir()}
}

func (d site) config() Config {
	return withSmallBuffers(Config{Dir: filepath.Join(d.root, "data"), Clock: time.Now})
}

func (d site) open() *Store {
	d.t.Helper()
	return mustOpen(d.t, d.config())
}

// use claims an event in a run of its own.
func (d site) use(event string) claim.Record {
	d.t.Helper()
	s := d.open()
	rec := claimOne(d.t, s, event, testRng())
	must(d.t, s.Close())
	return rec
}

func (d site) sh(script string) {
	d.t.Helper()
	if strings.Contains(script, "rsync") && testing.Short() {
		d.t.Skip("integration tier: needs rsync")
	}
	cmd := exec.CommandContext(d.t.Context(), "sh", "-euc", script)
	cmd.Dir = d.root
	if out, err := cmd.CombinedOutput(); err != nil {
		d.t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// save copies the store to "old", with the modification times of an earlier day.
func (d site) save() {
	d.t.Helper()
	d.sh("cp -Rp data old; find old -type f -exec touch -t 202001020304 {} +")
}

func (d site) wantRefused() {
	d.t.Helper()
	s, err := Open(d.config())
	if err == nil {
		must(d.t, s.Close())
	}
	if checked := CheckCopy(d.config().Dir); !errors.Is(err, ErrCopied) || !errors.Is(checked, ErrCopied) {
		d.t.Fatalf("Open = %v and CheckCopy = %v, want ErrCopied", err, checked)
	}
}

func (d site) adopt(outdated bool) error {
	return Adopt(d.t.Context(), AdoptConfig{Dir: d.config().Dir, Clock: time.Now, Outdated: outdated})
}

// kill closes the store without the last renewal of its stamp.
func kill(t *testing.T, s *Store) {
	t.Helper()
	s.stamper.active = false
	must(t, s.Close())
}

var waysToPutBack = map[string]string{
	"tar into an empty directory": "rm -r data; mkdir data; tar -cf - -C old . | tar -xf - -C data",
	"tar over the directory":      "tar -cf - -C old . | tar -xf - -C data",
	"cp to a new directory":       "rm -r data; cp -R old data",
	"cp in place":                 "cp -R old/. data",
	"cp -p in place":              "cp -Rp old/. data",
	"rename of the copy":          "mv data newer; mv old data",
	"rsync":                       "rsync -a old/ data",
	"rsync that deletes":          "rsync -a --delete old/ data",
	"rsync in place":              "rsync -a --delete --inplace old/ data",
}

func TestOlderCopyDoesNotOpen(t *testing.T) {
	t.Parallel()
	histories := map[string]func(d site){
		"copied between runs": func(d site) {
			d.use("before")
			d.save()
			s := d.open()
			claimOne(d.t, s, "lost", testRng())
			kill(d.t, s)
		},
		"copied in a run that stopped": func(d site) {
			s := d.open()
			d.save()
			claimOne(d.t, s, "lost", testRng())
			must(d.t, s.Close())
		},
		"copied in a run that crashed": func(d site) {
			s := d.open()
			d.save()
			claimOne(d.t, s, "lost", testRng())
			must(d.t, s.renewStamp())
			kill(d.t, s)
		},
	}
	for history, run := range histories {
		for way, script := range waysToPutBack {
			t.Run(history+"/"+way, func(t *testing.T) {
				t.Parallel()
				d := newSite(t)
				run(d)
				d.sh(script)
				d.wantRefused()
				d.wantRefused() // trying again is no confirmation
				must(t, d.adopt(true))
				d.use("after")
			})
		}
	}
}

// rsync skips a file whose size and time are unchanged.
func TestOlderLogUnderTheCurrentStampDoesNotOpen(t *testing.T) {
	t.Parallel()
	for _, restarted := range []bool{false, true} {
		t.Run(fmt.Sprint("restarted=", restarted), func(t *testing.T) {
			t.Parallel()
			d := newSite(t)
			s := d.open()
			d.save()
			claimOne(t, s, "lost", testRng())
			kill(t, s)
			if restarted {
				d.use("also lost")
			}
			d.sh("rm data/wal.*; cp old/wal.* data")
			d.wantRefused()
		})
	}
}

// The current stamp, log and manifest have names that the copy lacks, so they stay in force.
func TestUnstampedCopyOverTheStoreLosesNothing(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	d.use("before")
	d.sh("rm data/" + StampName)
	d.save()
	later := d.use("later")
	d.sh(waysToPutBack["tar over the directory"])
	must(t, checkHasAcked(d.open(), map[claim.Key]claim.Record{later.Key: later}))
}

func TestOriginalOpensAfterChangesThatAreNoCopy(t *testing.T) {
	t.Parallel()
	for name, script := range map[string]string{
		"rename":            "mkdir elsewhere; mv data elsewhere/moved; ln -s elsewhere/moved data",
		"owner and mode":    `chown -R "$(id -u):$(id -g)" data; chmod -R g+rwX data`,
		"times":             "find data -type f -exec touch -t 202001020304 {} +",
		"being copied":      "tar -cf old.tar data",
		"written unstamped": "rm data/" + StampName,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newSite(t)
			rec := d.use("kept")
			d.sh(script)
			must(t, CheckCopy(d.config().Dir))
			if err := d.adopt(false); !errors.Is(err, ErrNotCopied) {
				t.Errorf("Adopt = %v, want ErrNotCopied", err)
			}
			must(t, checkHasAcked(d.open(), map[claim.Key]claim.Record{rec.Key: rec}))
		})
	}
}

func TestFileIDsDifferOnlyInFieldsThatBothHave(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		a, b fileID
		want bool
	}{
		"reused inode":                    {fileID{Born: 1, Inode: 7}, fileID{Born: 2, Inode: 7}, true},
		"reused inode, no birth time":     {fileID{Inode: 7, Handle: "a"}, fileID{Inode: 7, Handle: "b"}, true},
		"copied birth time":               {fileID{Born: 1, Inode: 7}, fileID{Born: 1, Inode: 8}, true},
		"a newer kernel has birth times":  {fileID{Inode: 7}, fileID{Born: 1, Inode: 7}, false},
		"a sandbox hides the file handle": {fileID{Born: 1, Handle: "a"}, fileID{Born: 1}, false},
	} {
		if c.a.differs(c.b) != c.want || c.b.differs(c.a) != c.want {
			t.Errorf("%s: differs = %v, want %v", name, !c.want, c.want)
		}
	}
}

func TestRunningStoreRenewsItsStampAndStopsIfACopyIsPutOverIt(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	s := d.open()
	d.save()
	stopped := make(chan error, 1)
	go func() { stopped <- s.Run(t.Context()) }()
	d.sh("while cmp -s old/STAMP data/STAMP; do sleep 0.1; done")
	s.closeMu.Lock() // keeps a renewal from replacing the file that cp has opened
	d.sh("cp old/STAMP data")
	s.closeMu.Unlock()
	if err := <-stopped; !errors.Is(err, storage.ErrDamaged) {
		t.Errorf("Run = %v, want ErrDamaged", err)
	}
	must(t, s.Close())
	d.wantRefused()
}

func TestAdoptAdvancesFencingTokensOnlyInAnOutdatedCopy(t *testing.T) {
	t.Parallel()
	farAhead := claim.Fence(claim.FromTime(time.Now()).Add(restoreClockJump))
	for name, c := range map[string]struct {
		script   string
		outdated bool
	}{
		"current":       {"mv data old; cp -R old data", false},
		"outdated":      {"mv data old; cp -R old data", true},
		"disk snapshot": {":", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newSite(t)
			kept := d.use("kept")
			d.sh(c.script)
			must(t, d.adopt(c.outdated))
			if got := d.use("new").Fence; got >= farAhead != c.outdated {
				t.Errorf("fencing token = %d, want it past %d only in an outdated copy", got, farAhead)
			}
			must(t, checkHasAcked(d.open(), map[claim.Key]claim.Record{kept.Key: kept}))
		})
	}
}

// `warifu store status` opens a copy in this way.
func TestOpeningAnUnconfirmedCopyDoesNotConfirmIt(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	d.use("kept")
	d.sh("mv data old; cp -R old data")
	cfg := d.config()
	cfg.AllowUnconfirmed = true
	must(t, mustOpen(t, cfg).Close())
	d.wantRefused()
}

// beforeEachWrite returns a file system that calls check wherever a killed process could stop.
func beforeEachWrite(check func()) vfs.FS {
	return errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && !strings.Contains(op.Path, "/db") { // the engine works concurrently
			check()
		}
		return nil
	}))
}

func TestKilledStoreIsNoCopy(t *testing.T) {
	t.Parallel()
	cfg := newSite(t).config()
	must(t, os.Mkdir(cfg.Dir, dirMode))
	cfg.FS = beforeEachWrite(func() {
		if err := CheckCopy(cfg.Dir); err != nil {
			t.Errorf("CheckCopy = %v, want nil", err)
		}
	})
	for run := range 2 {
		s := mustOpen(t, cfg)
		claimOne(t, s, strconv.Itoa(run), testRng())
		must(t, s.renewStamp())
		must(t, s.Close())
	}
}

func TestInterruptedAdoptionLeavesACopyWithItsTime(t *testing.T) {
	t.Parallel()
	d := newSite(t)
	d.use("kept")
	d.sh("mv data old; cp -R old data")
	dir := d.config().Dir
	lastWrite, err := StoredTime(dir)
	must(t, err)
	var finished atomic.Bool
	fs := beforeEachWrite(func() {
		if err := CheckCopy(dir); !finished.Load() && !errors.Is(err, ErrCopied) {
			t.Errorf("before the adoption has finished, CheckCopy = %v, want ErrCopied", err)
		}
	})
	for _, failure := range []error{context.Canceled, nil} {
		err := Adopt(t.Context(), AdoptConfig{Dir: dir, FS: fs, Clock: time.Now, Outdated: true, Finish: func(_ context.Context, _ *Store, at claim.Time) error {
			if at != lastWrite {
				t.Errorf("last write = %d, want %d", at, lastWrite)
			}
			finished.Store(failure == nil)
			return failure
		}})
		if !errors.Is(err, failure) {
			t.Fatalf("Adopt = %v, want %v", err, failure)
		}
	}
	d.use("new")
}
