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

// Environment variables of the worker process.
const (
	workerURL      = "WARIFU_TEST_WORKER_URL"
	workerKey      = "WARIFU_TEST_WORKER_KEY"
	workerResource = "WARIFU_TEST_WORKER_RESOURCE"
)

// workerMain claims an event, waits for a line on stdin, writes to the resource, and
// prints the responses of the resource and the server.
func workerMain() int {
	c, err := warifu.New(os.Getenv(workerURL), warifu.WithAPIKey(os.Getenv(workerKey)))
	if err != nil {
		fmt.Println(err)
		return 1
	}
	defer c.Close() //nolint:errcheck // it never fails
	_, err = c.Do(context.Background(), event("sleepy"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		fmt.Println("granted")
		_, _ = bufio.NewReader(os.Stdin).ReadString('\n')
		status, err := takeFromStock(os.Getenv(workerResource), g.Fence)
		fmt.Println("the resource says", status, err)
		return warifu.Completion{Body: []byte("by the sleeper")}, nil // ignores the resource's rejection
	})
	fmt.Println("the server says stale:", errors.Is(err, warifu.ErrStale), "lost:", errors.Is(err, warifu.ErrLeaseLost))
	return 0
}

// takeFromStock sends a write with a fencing token to the resource.
func takeFromStock(url string, fence int64) (status int, err error) {
	r, err := http.Post(url+"?fence="+strconv.FormatInt(fence, 10), "", nil)
	if err != nil {
		return 0, err
	}
	return r.StatusCode, r.Body.Close()
}

// resource is a stock that rejects fencing tokens below the highest it has seen.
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

// A worker is paused past its lease, and a second one takes over with a higher
// fencing token. When the first resumes, the resource and the server both reject it.
func TestStoppedWorkerIsFencedOutAfterATakeover(t *testing.T) {
	t.Parallel()
	srv := warifutest.NewServer(t)
	stock := &resource{}
	shop := httptest.NewServer(stock)
	defer shop.Close()
	defer http.DefaultClient.CloseIdleConnections()
	first, stdin := startPausedWorker(t, srv, shop.URL)

	c := srv.Client()
	if _, err := c.Do(t.Context(), event("sleepy"), nil); !errors.Is(err, warifu.ErrInProgress) {
		t.Errorf("Do during the first lease = %v, want ErrInProgress", err)
	}
	srv.Clock.Advance(31 * time.Second)
	r, err := c.Do(t.Context(), event("sleepy"), func(_ context.Context, g warifu.Grant) (warifu.Completion, error) {
		if g.Takeover != warifu.LeaseLapsed || g.Attempt != 2 {
			t.Errorf("second grant = %+v, want attempt 2 after a lease expiry", g)
		}
		status, err := takeFromStock(shop.URL, g.Fence)
		if status != http.StatusOK {
			t.Errorf("the resource returned %d, %v, want 200", status, err)
		}
		return warifu.Completion{Body: []byte("by the second")}, err
	})
	if err != nil || !r.Applied {
		t.Fatalf("second worker = %+v, %v, want applied", r, err)
	}
	first.MustSignal(t, syscall.SIGCONT)
	if _, err := io.WriteString(stdin, "go on\n"); err != nil {
		t.Fatal(err)
	}
	const want = "granted\nthe resource says 409 <nil>\nthe server says stale: true lost: false\n"
	if code := first.MustAwaitExit(t); code != 0 || first.Stdout() != want {
		t.Errorf("the first worker exited with %d and printed %q, want %q", code, first.Stdout(), want)
	}
	record := srv.Lookup(consumer, "sleepy")
	if stock.taken != 1 || stock.refused != 1 || string(record.Stored.Body) != "by the second" || record.Fence != stock.fence {
		t.Errorf("%d writes, %d rejections, record %+v; want 1, 1 and the second worker's result and fence", stock.taken, stock.refused, record)
	}
}
