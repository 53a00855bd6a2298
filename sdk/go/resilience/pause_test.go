package resilience_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/warifu/warifu/internal/subprocess"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

// What a worker process is told.
const (
	workerURL      = "WARIFU_TEST_WORKER_URL"
	workerKey      = "WARIFU_TEST_WORKER_KEY"
	workerResource = "WARIFU_TEST_WORKER_RESOURCE"
)

// work is a worker process: it is granted, waits for a line, acts, and reports
// what the resource and the server said.
func work() int {
	c, err := warifu.New(os.Getenv(workerURL), warifu.WithAPIKey(os.Getenv(workerKey)))
	if err != nil {
		fmt.Println(err)
		return 1
	}
	defer c.Close() //nolint:errcheck // it never fails
	_, err = c.Do(context.Background(), event("sleepy"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		fmt.Println("granted")
		_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
		said, err := act(os.Getenv(workerResource), g.Fence)
		fmt.Println("the resource says", said, err)
		return warifu.Completion{Body: []byte("by the sleeper")}, nil // as if it had not listened
	})
	fmt.Println("the server says stale:", errors.Is(err, warifu.ErrStale), "lost:", errors.Is(err, warifu.ErrLeaseLost))
	return 0
}

// act has the resource take one from the stock, under a fence.
func act(url string, fence int64) (status int, err error) {
	r, err := http.Post(url+"?fence="+strconv.FormatInt(fence, 10), "", nil)
	if err != nil {
		return 0, err
	}
	return r.StatusCode, r.Body.Close()
}

// resource is a stock that refuses fences smaller than one it has seen.
type resource struct {
	mu             sync.Mutex
	fence          int64
	taken, refused int
}

// ServeHTTP implements http.Handler.
func (r *resource) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	fence, err := strconv.ParseInt(req.FormValue("fence"), 10, 64)
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil || fence < r.fence {
		r.refused++
		w.WriteHeader(http.StatusConflict)
		return
	}
	r.fence = fence
	r.taken++
}

// startPausedWorker starts a worker process, and stops it with SIGSTOP once it holds the lease.
func startPausedWorker(t *testing.T, srv *warifutest.Server, resource string) (_ *subprocess.Process, stdin io.Writer) {
	t.Helper()
	cmd := subprocess.Command(os.Args[0])
	cmd.Env = append(cmd.Env, workerURL+"="+srv.Listen(), workerKey+"="+srv.APIKey, workerResource+"="+resource)
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	worker := subprocess.MustStart(t, cmd)
	worker.MustAwaitOutput(t, "^granted\n")
	worker.MustSignal(t, syscall.SIGSTOP)
	var status syscall.WaitStatus
	if _, err := syscall.Wait4(worker.PID(), &status, syscall.WUNTRACED, nil); err != nil || !status.Stopped() {
		t.Fatalf("the worker did not stop: %v, %v", status, err)
	}
	return worker, stdin
}

// A worker process is stopped past its lease. Who takes over acts under a larger
// fence; when the first goes on, the resource refuses it and the server says that
// it is too late. There is one effect, and it stays the one that was stored.
func TestStoppedWorker(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	stock := &resource{}
	shop := httptest.NewServer(stock)
	defer shop.Close()
	defer http.DefaultClient.CloseIdleConnections()
	first, stdin := startPausedWorker(t, srv, shop.URL)

	c := srv.Client()
	if _, err := c.Do(t.Context(), event("sleepy"), nil); !errors.Is(err, warifu.ErrInProgress) {
		t.Errorf("while its lease lives: %v", err)
	}
	srv.Clock.Advance(31 * time.Second)
	r, err := c.Do(t.Context(), event("sleepy"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		if g.Takeover != warifu.LeaseLapsed || g.Attempt != 2 {
			t.Errorf("the second grant: %+v", g)
		}
		status, err := act(shop.URL, g.Fence)
		if status != http.StatusOK {
			t.Errorf("the resource says %d, %v", status, err)
		}
		return warifu.Completion{Body: []byte("by the second")}, err
	})
	if err != nil || !r.Applied {
		t.Fatalf("the second worker: %+v, %v", r, err)
	}
	first.MustSignal(t, syscall.SIGCONT)
	if _, err := io.WriteString(stdin, "go on\n"); err != nil {
		t.Fatal(err)
	}
	const want = "granted\nthe resource says 409 <nil>\nthe server says stale: true lost: false\n"
	if code := first.MustAwaitExit(t); code != 0 || first.Stdout() != want {
		t.Errorf("the first worker exited with %d and printed %q, want %q", code, first.Stdout(), want)
	}
	kept := srv.Lookup(consumer, "sleepy")
	if stock.taken != 1 || stock.refused != 1 || string(kept.Stored.Body) != "by the second" || kept.Fence != stock.fence {
		t.Errorf("taken %d times, refused %d; what is kept is %+v", stock.taken, stock.refused, kept)
	}
}
