package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"
	middleware5 "github.com/labstack/echo/v5/middleware"

	"github.com/warifu/warifu/internal/devclient"
	"github.com/warifu/warifu/sdk/go/idemhttp"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemecho5"
	"github.com/warifu/warifu/sdk/go/idemhttp/idemgin"
)

const (
	shopOrigin = "https://shop.example"
	userRoute  = "/users/:name/orders"
)

func ordered[T any](corsFirst bool, cors, idempotent T) []T {
	if corsFirst {
		return []T{cors, idempotent}
	}
	return []T{idempotent, cors}
}

func ginCORS(c *gin.Context) {
	if c.GetHeader("Origin") == shopOrigin {
		c.Header("Access-Control-Allow-Origin", shopOrigin)
	}
	if c.Request.Method == http.MethodOptions {
		c.AbortWithStatus(http.StatusNoContent)
	}
}

var corsApps = map[string]func(m *idemhttp.Middleware, corsFirst bool) http.Handler{
	"echo": func(m *idemhttp.Middleware, corsFirst bool) http.Handler {
		app := echo.New()
		app.Use(ordered(corsFirst, middleware.CORSWithConfig(middleware.CORSConfig{AllowOrigins: []string{shopOrigin}}), idemecho.Middleware(m))...)
		app.POST(userRoute, func(c echo.Context) error { return c.NoContent(http.StatusCreated) })
		return app
	},
	"echo5": func(m *idemhttp.Middleware, corsFirst bool) http.Handler {
		app := echo5.New()
		app.Use(ordered(corsFirst, middleware5.CORS(shopOrigin), idemecho5.Middleware(m))...)
		app.POST(userRoute, func(c *echo5.Context) error { return c.NoContent(http.StatusCreated) })
		return app
	},
	"gin": func(m *idemhttp.Middleware, corsFirst bool) http.Handler {
		app := gin.New()
		app.Use(ordered(corsFirst, ginCORS, idemgin.Middleware(m))...)
		app.POST(userRoute, func(c *gin.Context) { c.Status(http.StatusCreated) })
		return app
	},
}

// In each framework, the CORS middleware may come before or after ours. The record's description
// has the route's pattern, not the path.
func TestFrameworksKeepCORSHeadersAndRecordTheRoutePattern(t *testing.T) {
	t.Parallel()
	client := devclient.New(t)
	for name, build := range corsApps {
		for side, corsFirst := range map[string]bool{"outside": true, "inside": false} {
			app := build(newMiddleware(t, client), corsFirst)
			key, id := name+" "+side, ""
			for _, step := range []struct {
				method, origin, key, body string
				status                    int
			}{
				// A preflight, an empty key, the first request, two replays, and the key reused for another body.
				{http.MethodOptions, shopOrigin, "", "", http.StatusNoContent},
				{http.MethodPost, shopOrigin, "", "x", http.StatusBadRequest},
				{http.MethodPost, shopOrigin, key, "x", http.StatusCreated},
				{http.MethodPost, shopOrigin, key, "x", http.StatusCreated},
				{http.MethodPost, "https://other.example", key, "x", http.StatusCreated},
				{http.MethodPost, shopOrigin, key, "y", http.StatusUnprocessableEntity},
			} {
				w, r := httptest.NewRecorder(), httptest.NewRequest(step.method, "/users/ann/orders", strings.NewReader(step.body))
				r.Header = http.Header{"Origin": {step.origin}, "Idempotency-Key": {step.key}, "Access-Control-Request-Method": {http.MethodPost}}
				app.ServeHTTP(w, r)
				want := ""
				if step.origin == shopOrigin {
					want = shopOrigin
				}
				if w.Code != step.status || strings.Join(w.Header().Values("Access-Control-Allow-Origin"), ",") != want {
					t.Errorf("%s: step %+v got %d with %v, want its status and CORS only for the shop", key, step, w.Code, w.Header())
				}
				id = w.Header().Get("Idempotency-Event-Id")
			}
			record, err := client.Lookup(t.Context(), "orders", id)
			if got := record.Description; err != nil || got.Operation != "POST "+userRoute || got.Reference != key {
				t.Errorf("%s: description = %+v, %v; want the route pattern and the key", key, got, err)
			}
		}
	}
}
