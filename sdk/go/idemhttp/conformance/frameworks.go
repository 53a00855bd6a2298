package main

import (
	"io"
	"log/slog"
	"net/http"
	"slices"

	"github.com/gin-gonic/gin"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"
	middleware5 "github.com/labstack/echo/v5/middleware"

	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho5"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemgin"
)

// framework builds a test app on one web framework. A request passes through panic recovery, then
// the given middleware, and reaches the test handler h. If h returns an error status, the app
// reports it through the framework's own error handling.
type framework func(h *script, stack ...*idemhttp.Middleware) http.Handler

var frameworks = map[string]framework{"go": plainApp, "echo": echoApp, "echo5": echo5App, "gin": ginApp}

func plainApp(h *script, stack ...*idemhttp.Middleware) http.Handler {
	var app http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if status := h.serve(w, r); status != 0 {
			http.Error(w, "failed", status)
		}
	})
	for _, m := range slices.Backward(stack) {
		app = m.Wrap(app)
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer func() {
			if p := recover(); p != nil && p != panicAfterResponse {
				panic(p)
			}
		}()
		app.ServeHTTP(w, r)
	})
}

func echoApp(h *script, stack ...*idemhttp.Middleware) http.Handler {
	app := echo.New()
	app.Logger.SetOutput(io.Discard)
	app.Use(middleware.Recover())
	for _, m := range stack {
		app.Use(idemecho.Middleware(m))
	}
	app.Any("/*", func(c echo.Context) error {
		if status := h.serve(c.Response(), c.Request()); status != 0 {
			return echo.NewHTTPError(status, "failed")
		}
		return nil
	})
	return app
}

func echo5App(h *script, stack ...*idemhttp.Middleware) http.Handler {
	app := echo5.New()
	app.Logger = slog.New(slog.DiscardHandler)
	app.Use(middleware5.Recover())
	for _, m := range stack {
		app.Use(idemecho5.Middleware(m))
	}
	app.Any("/*", func(c *echo5.Context) error {
		if status := h.serve(c.Response(), c.Request()); status != 0 {
			return echo5.NewHTTPError(status, "failed")
		}
		return nil
	})
	return app
}

func ginApp(h *script, stack ...*idemhttp.Middleware) http.Handler {
	gin.SetMode(gin.ReleaseMode)
	app := gin.New()
	app.Use(gin.RecoveryWithWriter(io.Discard))
	for _, m := range stack {
		app.Use(idemgin.Middleware(m))
	}
	app.Any("/*path", func(c *gin.Context) {
		if status := h.serve(c.Writer, c.Request); status != 0 {
			c.AbortWithStatus(status)
		}
	})
	return app
}
