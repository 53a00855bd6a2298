package main

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	adapter "github.com/gwatts/gin-adapter"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"

	"github.com/warifu/warifu/internal/devclient"
	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho5"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemgin"
)

// These tests cover each framework's own ways to respond. The first response must equal that of the
// same app without the middleware. "native" is this SDK's middleware for the framework, and "adapter"
// is the net/http middleware behind the framework's generic wrapper.

func init() { gin.SetMode(gin.ReleaseMode) }

var errDatabase = errors.New("database is down")

// retryOutcome is what a second request with the key gets.
type retryOutcome int

const (
	replayed retryOutcome = iota
	replayedWithoutBody
	blocked // 409: the outcome is unknown
	runsAgain
)

type reply struct {
	status         int
	body, location string
}

func newMiddleware(t *testing.T, backend idemhttp.Backend) *idemhttp.Middleware {
	t.Helper()
	m, err := idemhttp.New(idemhttp.Config{
		Backend: backend, Consumer: "orders", Logger: slog.New(slog.DiscardHandler),
		Principal: func(*http.Request) (string, error) { return "acme", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func serve(t *testing.T, app http.Handler) string {
	t.Helper()
	server := httptest.NewServer(app)
	t.Cleanup(server.Close)
	return server.URL
}

func tryPost(t *testing.T, url string) (got reply, wasReplayed bool, err error) {
	t.Helper()
	request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, url+"/orders", strings.NewReader("x"))
	request.RequestURI = ""
	request.Header.Set("Idempotency-Key", t.Name())
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return reply{}, false, err
	}
	body, err := io.ReadAll(response.Body)
	return reply{response.StatusCode, string(body), response.Header.Get("Location")},
		response.Header.Get("Idempotent-Replayed") == "true", errors.Join(err, response.Body.Close())
}

func post(t *testing.T, url string) (got reply, wasReplayed bool) {
	t.Helper()
	got, wasReplayed, err := tryPost(t, url)
	if err != nil {
		t.Fatal(err)
	}
	return got, wasReplayed
}

// compareWithBareApp runs an app without and with the middleware, and checks that a retry has the
// outcome then. build gets a nil middleware for the bare app, and calls ran in its handler.
func compareWithBareApp(t *testing.T, m *idemhttp.Middleware, then retryOutcome, build func(m *idemhttp.Middleware, ran func()) http.Handler) {
	t.Helper()
	want, _ := post(t, serve(t, build(nil, func() {})))
	var runs atomic.Int32
	url := serve(t, build(m, func() { runs.Add(1) }))
	if got, _ := post(t, url); got != want {
		t.Fatalf("first response %+v, want %+v", got, want)
	}
	got, wasReplayed := post(t, url)
	// echo.WrapMiddleware stores an empty 200 only after the request has ended.
	for deadline := time.Now().Add(20 * time.Second); then == replayed && got.status == http.StatusConflict && time.Now().Before(deadline); {
		time.Sleep(50 * time.Millisecond)
		got, wasReplayed = post(t, url)
	}
	wantRuns := int32(1)
	switch then {
	case replayed:
	case replayedWithoutBody:
		want.body = ""
	case blocked:
		time.Sleep(time.Second) // longer than echo's delay above
		got, wasReplayed = post(t, url)
		want = reply{status: http.StatusConflict, body: got.body}
	case runsAgain:
		wantRuns = 2
	}
	if got != want || wasReplayed != (then == replayed || then == replayedWithoutBody) || runs.Load() != wantRuns {
		t.Errorf("retry got %+v (replayed: %t) after %d runs, want %+v after %d", got, wasReplayed, runs.Load(), want, wantRuns)
	}
}

// runNativeAndAdapted runs a case through the native middleware and through the generic adapter.
func runNativeAndAdapted(t *testing.T, name string, native, adapted retryOutcome, test func(t *testing.T, native bool, then retryOutcome)) {
	t.Helper()
	t.Run(name+"/native", func(t *testing.T) { t.Parallel(); test(t, true, native) })
	t.Run(name+"/adapter", func(t *testing.T) { t.Parallel(); test(t, false, adapted) })
}

func TestEchoResponsesAreUnchangedAndRetriedCorrectly(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, devclient.New(t))
	for name, c := range map[string]struct {
		handler         echo.HandlerFunc
		native, adapted retryOutcome
	}{
		"created":        {func(c echo.Context) error { return c.JSON(http.StatusCreated, "made") }, replayed, replayed},
		"no response":    {func(echo.Context) error { return nil }, replayed, replayed},
		"402":            {func(echo.Context) error { return echo.NewHTTPError(http.StatusPaymentRequired, "declined") }, replayed, blocked},
		"429":            {func(echo.Context) error { return echo.ErrTooManyRequests }, runsAgain, blocked},
		"database error": {func(echo.Context) error { return errDatabase }, blocked, blocked},
		"panic":          {func(echo.Context) error { panic(errDatabase) }, blocked, blocked},
		"error after responding": {func(c echo.Context) error {
			return errors.Join(c.String(http.StatusCreated, "made"), errDatabase)
		}, replayed, replayed},
		"panic after responding": {func(c echo.Context) error {
			panic(errors.Join(c.JSON(http.StatusCreated, "made"), errDatabase))
		}, replayed, replayed},
		"released": {func(c echo.Context) error {
			idemhttp.Release(c.Request().Context())
			return errDatabase
		}, runsAgain, runsAgain},
	} {
		runNativeAndAdapted(t, name, c.native, c.adapted, func(t *testing.T, native bool, then retryOutcome) {
			t.Helper()
			compareWithBareApp(t, m, then, func(m *idemhttp.Middleware, ran func()) http.Handler {
				app := echo.New()
				app.Logger.SetOutput(io.Discard)
				app.Use(middleware.Recover(), middleware.Gzip())
				if m != nil && native {
					app.Use(idemecho.Middleware(m))
				} else if m != nil {
					app.Use(echo.WrapMiddleware(m.Wrap))
				}
				app.POST("/orders", func(e echo.Context) error { ran(); return c.handler(e) })
				return app
			})
		})
	}
}

func TestEcho5ResponsesAreUnchangedAndRetriedCorrectly(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, devclient.New(t))
	for name, c := range map[string]struct {
		handler         echo5.HandlerFunc
		native, adapted retryOutcome
	}{
		"created":        {func(c *echo5.Context) error { return c.JSON(http.StatusCreated, "made") }, replayed, replayed},
		"no response":    {func(*echo5.Context) error { return nil }, replayed, replayed},
		"402":            {func(*echo5.Context) error { return echo5.NewHTTPError(http.StatusPaymentRequired, "declined") }, replayed, blocked},
		"database error": {func(*echo5.Context) error { return errDatabase }, blocked, blocked},
	} {
		runNativeAndAdapted(t, name, c.native, c.adapted, func(t *testing.T, native bool, then retryOutcome) {
			t.Helper()
			compareWithBareApp(t, m, then, func(m *idemhttp.Middleware, ran func()) http.Handler {
				app := echo5.New()
				app.Logger = slog.New(slog.DiscardHandler)
				if m != nil && native {
					app.Use(idemecho5.Middleware(m))
				} else if m != nil {
					app.Use(echo5.WrapMiddleware(m.Wrap))
				}
				app.POST("/orders", func(e *echo5.Context) error { ran(); return c.handler(e) })
				return app
			})
		})
	}
}

// A rolled-back transaction or a partial response must not reach the client as a 200.
func TestEchoAdapterReportsNoFalseSuccess(t *testing.T) {
	t.Parallel()
	start := func(backend idemhttp.Backend, handler echo.HandlerFunc) string {
		app := echo.New()
		app.Logger.SetOutput(io.Discard)
		app.Use(middleware.Recover(), echo.WrapMiddleware(newMiddleware(t, backend).Wrap))
		app.POST("/orders", handler)
		return serve(t, app)
	}
	transactional := &idemhttp.Transactional[int]{
		Apply: func(ctx context.Context, _ warifu.Event, run func(context.Context, int) (warifu.Completion, error)) (warifu.Result, error) {
			_, err := run(ctx, 1)
			return warifu.Result{Accepted: err == nil}, err
		},
	}
	if got, _ := post(t, start(transactional, func(echo.Context) error { return nil })); got.status != http.StatusServiceUnavailable {
		t.Errorf("rolled back: got %+v, want 503", got)
	}
	partial := func(c echo.Context) error { panic(errors.Join(c.String(http.StatusOK, "half"), errDatabase)) }
	if got, _, err := tryPost(t, start(devclient.New(t), partial)); err == nil {
		t.Errorf("partial response: got %+v, want an aborted connection", got)
	}
}

func TestStalledClientDoesNotBlockTheReplayInAnyFramework(t *testing.T) {
	t.Parallel()
	m, err := idemhttp.New(idemhttp.Config{
		Backend: devclient.New(t), Consumer: "orders", SlowClientTimeout: time.Second, Wait: 30 * time.Second,
		Principal: func(*http.Request) (string, error) { return "acme", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	large := make([]byte, 20<<20)
	v4, v5 := echo.New(), echo5.New()
	v4.POST("/orders", func(c echo.Context) error { return c.Blob(http.StatusOK, "text/csv", large) }, idemecho.Middleware(m))
	v5.POST("/orders", func(c *echo5.Context) error { return c.Blob(http.StatusOK, "text/csv", large) }, idemecho5.Middleware(m))
	export := func(c *gin.Context) { c.Data(http.StatusOK, "text/csv", large) }
	for name, app := range map[string]http.Handler{
		"echo": v4, "echo5": v5, "gin": ginWith(m, true, (*gin.Context).Next, export), "gin adapter": ginWith(m, false, (*gin.Context).Next, export),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := serve(t, app)
			request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, url+"/orders", strings.NewReader("x"))
			request.Header.Set("Idempotency-Key", t.Name())
			stalled, err := new(http.Transport).RoundTrip(request)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = stalled.Body.Close() }()
			if got, wasReplayed := post(t, url); !wasReplayed {
				t.Errorf("the retry got %d, and no replay", got.status)
			}
			if _, err := io.Copy(io.Discard, stalled.Body); err == nil {
				t.Error("the partial response looks complete")
			}
		})
	}
}

func TestEndlessGinStreamCompletesAfterItsClientLeaves(t *testing.T) {
	t.Parallel()
	m, err := idemhttp.New(idemhttp.Config{
		Backend: devclient.New(t), Consumer: "orders", SlowClientTimeout: 250 * time.Millisecond, Wait: 30 * time.Second,
		Principal: func(*http.Request) (string, error) { return "acme", nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	url := serve(t, ginWith(m, true, (*gin.Context).Next, func(c *gin.Context) {
		c.Stream(func(io.Writer) bool { c.SSEvent("tick", 1); time.Sleep(10 * time.Millisecond); return true })
	}))
	request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, url+"/orders", strings.NewReader("x"))
	request.Header.Set("Idempotency-Key", t.Name())
	if events, err := new(http.Transport).RoundTrip(request); err == nil { // a busy machine may drop the client first
		_ = events.Body.Close()
	}
	if got, wasReplayed := post(t, url); !wasReplayed {
		t.Errorf("the retry got %d, and no replay", got.status)
	}
}

// ginWith returns an app that runs outer, then the middleware unless it is nil, and then the handler.
func ginWith(m *idemhttp.Middleware, native bool, outer, handler gin.HandlerFunc) http.Handler {
	app := gin.New()
	app.Use(gin.RecoveryWithWriter(io.Discard), outer)
	if m != nil && native {
		app.Use(idemgin.Middleware(m))
	} else if m != nil {
		app.Use(adapter.Wrap(m.Wrap))
	}
	app.POST("/orders", handler)
	return app
}

func TestGinResponsesAreUnchangedAndRetriedCorrectly(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, devclient.New(t))
	for name, c := range map[string]struct {
		handler         gin.HandlerFunc
		native, adapted retryOutcome
	}{
		"created":     {func(c *gin.Context) { c.JSON(http.StatusCreated, "made") }, replayed, replayed},
		"no response": {func(*gin.Context) {}, replayed, replayed},
		"status only": {func(c *gin.Context) { c.Status(http.StatusAccepted) }, replayed, replayed},
		"204":         {func(c *gin.Context) { c.JSON(http.StatusNoContent, nil) }, replayed, replayed},
		"redirect":    {func(c *gin.Context) { c.Redirect(http.StatusSeeOther, "/orders/1") }, replayed, replayed},
		"abort 500":   {func(c *gin.Context) { c.AbortWithStatus(http.StatusInternalServerError) }, blocked, blocked},
		"abort 429":   {func(c *gin.Context) { c.AbortWithStatus(http.StatusTooManyRequests) }, runsAgain, runsAgain},
		"panic":       {func(*gin.Context) { panic(errDatabase) }, blocked, blocked},
		"abort 402": {func(c *gin.Context) {
			c.Header("Location", "/billing")
			c.AbortWithStatus(http.StatusPaymentRequired)
		}, replayed, replayed},
		"status changed": {func(c *gin.Context) {
			c.Status(http.StatusCreated)
			c.JSON(http.StatusInternalServerError, "failed")
		}, blocked, blocked},
		"WriteString": {func(c *gin.Context) {
			c.Status(http.StatusCreated)
			_, _ = c.Writer.WriteString("ma")
			_, _ = c.Writer.Write([]byte("de"))
		}, replayed, replayedWithoutBody},
		"flushed": {func(c *gin.Context) {
			c.String(http.StatusCreated, "ma")
			c.Writer.Flush()
			c.String(http.StatusCreated, "de")
		}, replayed, replayed},
	} {
		runNativeAndAdapted(t, name, c.native, c.adapted, func(t *testing.T, native bool, then retryOutcome) {
			t.Helper()
			compareWithBareApp(t, m, then, func(m *idemhttp.Middleware, ran func()) http.Handler {
				return ginWith(m, native, func(*gin.Context) {}, func(g *gin.Context) { ran(); c.handler(g) })
			})
		})
	}
}

func TestGinErrorRenderedByOuterMiddlewareIsNotStoredAsSuccess(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, devclient.New(t))
	render := func(c *gin.Context) {
		if c.Next(); len(c.Errors) > 0 {
			c.JSON(http.StatusBadGateway, c.Errors.Last().Error())
		}
	}
	for name, c := range map[string]struct {
		handler gin.HandlerFunc
		then    retryOutcome
	}{
		"Error":          {func(c *gin.Context) { _ = c.Error(errDatabase) }, blocked},
		"AbortWithError": {func(c *gin.Context) { _ = c.AbortWithError(http.StatusBadRequest, errDatabase) }, replayedWithoutBody},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			compareWithBareApp(t, m, c.then, func(m *idemhttp.Middleware, ran func()) http.Handler {
				return ginWith(m, true, render, func(g *gin.Context) { ran(); c.handler(g) })
			})
		})
	}
}

func TestGinNoRouteHandlerIsReplayedAndDefault404IsKept(t *testing.T) {
	t.Parallel()
	m := newMiddleware(t, devclient.New(t))
	t.Run("handler", func(t *testing.T) {
		t.Parallel()
		compareWithBareApp(t, m, replayed, func(m *idemhttp.Middleware, ran func()) http.Handler {
			app := gin.New()
			if m != nil {
				app.Use(idemgin.Middleware(m))
			}
			app.NoRoute(func(c *gin.Context) { ran(); c.String(http.StatusCreated, "made") })
			return app
		})
	})
	t.Run("no handler", func(t *testing.T) {
		t.Parallel()
		app := gin.New()
		app.Use(idemgin.Middleware(m))
		if got, _ := post(t, serve(t, app)); got.status != http.StatusNotFound {
			t.Errorf("got %+v, want 404", got)
		}
	})
}

func TestGinAbortsOnlyWhenTheHandlerDidNotRun(t *testing.T) {
	t.Parallel()
	aborted := make(chan bool, 2)
	outer := func(c *gin.Context) { c.Next(); aborted <- c.IsAborted() }
	url := serve(t, ginWith(newMiddleware(t, devclient.New(t)), true, outer, func(*gin.Context) {}))
	for _, want := range []bool{false, true} { // the first request, and its replay
		post(t, url)
		if got := <-aborted; got != want {
			t.Errorf("aborted: %t, want %t", got, want)
		}
	}
}
