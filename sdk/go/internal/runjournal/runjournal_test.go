package runjournal

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/filelog"
	"github.com/warifu/warifu/internal/filelog/disk"
	"github.com/warifu/warifu/internal/filelog/disktest"
	"github.com/warifu/warifu/storage/claim"
)

var background = context.Background()

// TestLife: what was begun is pending once it has ended, in order of its begin,
// until it is settled; what is void never is; what is under way is not yet.
func TestLife(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, fsys disk.FS) {
		t.Helper()
		j := openOn(t, fsys)
		var all []*Handle
		for n := range 5 {
			all = append(all, begin(t, j, n))
		}
		wantPending(t, j)
		must(t, all[3].Ran(completion(3, 10)))
		must(t, all[0].Unknown())
		must(t, all[1].Void())
		must(t, all[2].Ran(completion(2, 10)))
		wantPending(t, j, mayHaveRun(0), ran(2, 10), ran(3, 10))
		if s := j.Stats(); s.Waiting != 3 || s.Open != 1 || s.Oldest != start || s.Broken || s.BytesMax != BytesMin {
			t.Errorf("stats %+v", s)
		}
		entries, mark, err := j.Pending(Mark{}, 2)
		if err != nil || len(entries) != 2 || entries[1].EventID != "order-2" {
			t.Fatalf("two of them: %v, %v", entries, err)
		}
		must(t, j.Settled(mark))
		must(t, j.Settled(mark)) // again is no harm
		wantPending(t, j, ran(3, 10))
		for _, err := range []error{all[3].Ran(Completion{}), all[0].Void(), all[1].Unknown(), all[2].Void()} {
			if !errors.Is(err, ErrEnded) {
				t.Errorf("ended twice: %v", err)
			}
		}
		must(t, all[4].Void())
		_, mark = pending(t, j)
		must(t, j.Settled(mark))
		if s := j.Stats(); s.Waiting+s.Open != 0 || s.Bytes != 0 || !s.Oldest.IsZero() {
			t.Errorf("nothing is left: %+v", s)
		}
		closeTest(t, j)
	})
}

// closeTest: a closed journal has its callers fail closed.
func closeTest(t *testing.T, j *Journal) {
	t.Helper()
	o := begin(t, j, 9)
	must(t, j.Close())
	must(t, j.Close())
	_, beginErr := j.Begin(t.Context(), run(10))
	_, _, pendingErr := j.Pending(Mark{}, 1)
	for _, err := range []error{beginErr, pendingErr, o.Ran(Completion{}), o.Void(), o.Unknown(), j.Settled(Mark{})} {
		if !errors.Is(err, ErrBroken) {
			t.Errorf("closed: %v", err)
		}
	}
	if !j.Stats().Broken {
		t.Error("closed, and not broken")
	}
}

// TestRestart: on the real file system, what was under way may have run, the rest
// is as it was, IDs are not used again, and nobody else gets in.
func TestRestart(t *testing.T) {
	t.Parallel()
	cfg := Config{Path: filepath.Join(t.TempDir(), "runs"), Clock: clock, BytesMax: BytesMin}
	reopen := func() *Journal {
		t.Helper()
		j, err := Open(cfg)
		must(t, err)
		t.Cleanup(func() { _ = j.Close() })
		return j
	}
	j := reopen()
	begin(t, j, 0)
	must(t, begin(t, j, 1).Ran(completion(1, 5_000)))
	must(t, begin(t, j, 2).Void())
	must(t, begin(t, j, 3).Unknown())
	if _, err := Open(cfg); !errors.Is(err, ErrLocked) {
		t.Errorf("a second one: %v", err)
	}
	must(t, j.Close())

	j = reopen()
	wantPending(t, j, mayHaveRun(0), ran(1, 5_000), mayHaveRun(3))
	_, mark, err := j.Pending(Mark{}, 1)
	must(t, err)
	must(t, j.Settled(mark)) // its neighbours stay
	begin(t, j, 4)
	must(t, j.Close())

	j = reopen()
	wantPending(t, j, ran(1, 5_000), mayHaveRun(3), mayHaveRun(4))
	_, mark = pending(t, j)
	must(t, j.Settled(mark))
	if n := j.log.Stats().Records; n != 0 {
		t.Errorf("all is settled, and %d records stay", n)
	}
	must(t, j.Close())
	wantPending(t, reopen())
}

// TestFull: the bound refuses runs before they begin. Those that began end all the
// same: with short results whole, with long ones without them.
func TestFull(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, fsys disk.FS) {
		t.Helper()
		j := openOn(t, fsys)
		var all []*Handle
		var err error
		for {
			var o *Handle
			if o, err = j.Begin(t.Context(), run(len(all))); err != nil {
				break
			}
			all = append(all, o)
		}
		s := j.Stats()
		if !errors.Is(err, ErrFull) || s.Refused != 1 || s.Bytes > BytesMin || s.Bytes < BytesMin-2*endReserveBytes || len(all) < 40 {
			t.Fatalf("after %d: %v, %+v", len(all), err, s)
		}
		must(t, all[0].Ran(completion(0, 2_000)))
		must(t, all[1].Ran(completion(1, 700)))
		got, _ := pending(t, j)
		body := completion(0, 2_000).Body
		sum := sha256.Sum256(body)
		if c := got[0].Completion; c.Body != nil || c.Omitted != omittedTooLarge || !bytes.Equal(c.SHA256, sum[:]) || c.Metadata["n"] != "0" || c.Outcome != 1 {
			t.Errorf("a long result: %+v", c)
		}
		wantPending(t, j, got[0], ran(1, 700))
		for n, o := range all[2:] {
			must(t, o.Ran(completion(n+2, 700)))
		}
		if s := j.Stats(); s.Bytes > BytesMin || s.Waiting != len(all) {
			t.Errorf("stats %+v", s)
		}
		_, mark, err := j.Pending(Mark{}, 10)
		must(t, err)
		must(t, j.Settled(mark))
		must(t, begin(t, j, 900).Ran(completion(900, 3_000))) // there is room again, for long results too
		got, _ = pending(t, j)
		if last := got[len(got)-1]; len(last.Completion.Body) != 3_000 {
			t.Errorf("%+v", last)
		}
		s = j.Stats()
		must(t, j.Close())
		if fsys != nil { // what is counted is what is there
			if again := openOn(t, fsys).Stats(); again.Bytes != s.Bytes || again.Waiting != s.Waiting {
				t.Errorf("stats %+v after a restart, %+v before", again, s)
			}
		}
	})
}

// TestForms: of a completion beyond any limit, how it ended is kept.
func TestForms(t *testing.T) {
	t.Parallel()
	big, many := strings.Repeat("x", metadataBytesMax+1), map[string]string{}
	for n := range metadataMax + 1 {
		many[string(rune('a'+n))] = ""
	}
	sum := sha256.Sum256(make([]byte, bodyBytesMax+1))
	for name, c := range map[string]Completion{
		"body":     {Body: make([]byte, bodyBytesMax+1)},
		"metadata": {Metadata: map[string]string{"k": big}},
		"pairs":    {Metadata: many},
		"type":     {ContentType: big},
		"left out": {Omitted: 6, SHA256: sum[:]},
		"largest":  {Body: make([]byte, bodyBytesMax), ContentType: big[:typeBytesMax], Metadata: map[string]string{"k": big[:metadataBytesMax-1]}},
	} {
		j, err := Open(Config{Path: "runs", BytesMax: 1 << 20, Clock: clock, fs: disktest.New()})
		must(t, err)
		c.Outcome = 2
		must(t, begin(t, j, 1).Ran(c))
		got, _ := pending(t, j)
		k := got[0].Completion
		if k.Outcome != 2 || (k.Omitted == omittedTooLarge) != (name != "largest" && name != "left out") {
			t.Errorf("%s: kept %+v", name, k)
		}
		if (name == "body" || name == "left out") && !bytes.Equal(k.SHA256, sum[:]) {
			t.Errorf("%s: SHA-256 %x", name, k.SHA256)
		}
		if name == "largest" && len(k.Body) != bodyBytesMax {
			t.Errorf("%s: %d bytes", name, len(k.Body))
		}
		must(t, j.Close())
		again, err := Open(Config{Path: "runs", BytesMax: 1 << 20, Clock: clock, fs: j.cfg.fs})
		must(t, err)
		wantSame(t, again, got)
	}
}

func wantSame(t fatal, j *Journal, want []Entry) {
	t.Helper()
	got, _ := pending(t, j)
	if len(got) != len(want) {
		t.Fatalf("%d entries, want %d", len(got), len(want))
	}
	for i := range want {
		g, w := got[i].Completion, want[i].Completion
		if got[i].EventID != want[i].EventID || g.Outcome != w.Outcome || !bytes.Equal(g.Body, w.Body) || !bytes.Equal(g.SHA256, w.SHA256) {
			t.Fatalf("entry %d: %+v, want %+v", i, g, w)
		}
	}
}

// TestLimits: runs within the contract are taken, those beyond are not; the limits
// here are the contract's.
func TestLimits(t *testing.T) {
	t.Parallel()
	if consumerBytesMax < claim.ConsumerCharsMax || eventBytesMax != claim.EventIDBytesMax || digestsMax != claim.DigestsMax ||
		valueBytesMax != claim.DigestBytesMax || bodyBytesMax != claim.ResultBytesMax || typeBytesMax != 4*claim.ContentTypeMax ||
		metadataMax != claim.MetadataMax || metadataBytesMax != claim.MetadataBytesMax ||
		int32(omittedTooLarge) != int32(warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE) {
		t.Error("the contract has other limits")
	}
	j := openOn(t, nil)
	for name, edit := range map[string]func(*Run){
		"no consumer": func(r *Run) { r.Consumer = "" },
		"no event":    func(r *Run) { r.EventID = "" },
		"no attempt":  func(r *Run) { r.AttemptID = "" },
		"long event":  func(r *Run) { r.EventID = strings.Repeat("CANARY", 100) },
		"digests":     func(r *Run) { r.Digests = make([]Digest, digestsMax+1) },
		"value":       func(r *Run) { r.Digests[0].Value = make([]byte, valueBytesMax+1) },
	} {
		r := run(1)
		edit(&r)
		if _, err := j.Begin(t.Context(), r); !errors.Is(err, ErrInvalid) || strings.Contains(err.Error(), "CANARY") {
			t.Errorf("%s: %v", name, err)
		}
	}
	for _, cfg := range []Config{{}, {Clock: clock, BytesMax: 1}} {
		if _, err := Open(cfg); err == nil {
			t.Errorf("%+v is taken", cfg)
		}
	}
	r := run(1)
	r.At = time.Time{}
	o, err := j.Begin(t.Context(), r)
	must(t, err)
	r.Digests[0].Value[0] = 99 // the caller's own again
	must(t, o.Unknown())
	got, _ := pending(t, j)
	if got[0].At != start || got[0].Digests[0].Value[0] == 99 {
		t.Errorf("%+v", got[0])
	}
}

// TestDiskFails: a run is not begun without the disk, and one that is stays until it
// can be ended.
func TestDiskFails(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		op    string
		cause error
		want  error
		lasts bool
	}{{"write", syscall.ENOSPC, ErrFull, false}, {"sync", syscall.EIO, ErrBroken, true}} {
		fsys := disktest.New()
		j := openOn(t, fsys)
		o, void := begin(t, j, 0), begin(t, j, 1)
		fsys.Inject(func(op, _ string) error {
			if op == c.op {
				return c.cause
			}
			return nil
		})
		must(t, void.Void())
		if _, err := j.Begin(t.Context(), run(2)); !errors.Is(err, c.want) {
			t.Errorf("begin: %v", err)
		}
		if err := o.Ran(completion(0, 10)); !errors.Is(err, c.want) {
			t.Errorf("ran: %v", err)
		}
		wantPending(t, j)
		if s := j.Stats(); s.Open != 1 || s.Refused != 1 || s.Broken != c.lasts {
			t.Errorf("stats %+v", s)
		}
		fsys.Inject(nil)
		if c.lasts {
			must(t, o.Unknown())
			_, mark := pending(t, j)
			if err := j.Settled(mark); !errors.Is(err, ErrBroken) {
				t.Errorf("settle: %v", err)
			}
			wantPending(t, j)
		} else {
			must(t, o.Ran(completion(0, 10))) // and the void run is forgotten with it
			must(t, j.Close())
			wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), ran(0, 10))
		}
	}
}

// TestImpatient: who does not wait for the disk does not run, and what may have come
// there is forgotten with the next write.
func TestImpatient(t *testing.T) {
	t.Parallel()
	fsys := disktest.New()
	j := openOn(t, fsys)
	syncing, proceed := make(chan struct{}), make(chan struct{})
	var once sync.Once
	fsys.Inject(func(op, _ string) error {
		if op == "sync" {
			once.Do(func() { close(syncing); <-proceed })
		}
		return nil
	})
	ctx, cancel := context.WithCancel(t.Context())
	var caller sync.WaitGroup
	caller.Go(func() {
		if _, err := j.Begin(ctx, run(0)); !errors.Is(err, context.Canceled) {
			t.Errorf("begin: %v", err)
		}
	})
	<-syncing
	cancel()
	caller.Wait()
	if s := j.Stats(); s.Bytes != 0 || s.Open != 0 {
		t.Errorf("stats %+v", s)
	}
	close(proceed)
	begin(t, j, 1)
	wantPending(t, openOn(t, disktest.FromImage(fsys.Image())), mayHaveRun(1))
	if _, err := j.Begin(ctx, run(2)); !errors.Is(err, context.Canceled) {
		t.Errorf("begin: %v", err)
	}
	must(t, j.Close())
}

// TestRecordFormat: what earlier versions wrote is read.
func TestRecordFormat(t *testing.T) {
	t.Parallel()
	c := completion(1, 3)
	c.SHA256, c.Omitted = []byte{7}, 1
	r := run(1)
	b := appendForget(appendEnded(appendBegun(nil, 300, &r), 300, &c), []uint64{1, 305})
	const want = "01ac02ccd6b9950d0609696e76656e746f7279076f726465722d3109617474656d70742d31020f7368613235362f6f726465722e763103010201" +
		"0a7261772d7368613235360103" +
		"02ac020402036262620a746578742f706c61696e01070201610162016e0131" +
		"030201b102"
	if got := hex.EncodeToString(b); got != want {
		t.Errorf("record\n%s, want\n%s", got, want)
	}
	var s items
	must(t, s.replay(b, 3, 5))
	it := s.find(300)
	if it == nil || it.at != 5 || !it.entry.Ran || it.entry.Completion.Metadata["n"] != "1" || s.lastID != 305 {
		t.Errorf("%+v", it)
	}
	if size := filelog.Size(len(appendBegun(nil, 300, &r))) + endSize(300, &c); it.size != size {
		t.Errorf("counts for %d bytes, want %d", it.size, size)
	}
	for n := range b {
		var cut items
		if err := cut.replay(b[:n], 3, 1); !errors.Is(err, ErrDamaged) {
			t.Errorf("%d bytes of it: %v", n, err)
		}
	}
}
