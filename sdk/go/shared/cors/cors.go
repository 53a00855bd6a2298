// Package cors remembers what an application's CORS policy allows. The HTTP middleware and the
// proxy use it for responses that the application did not write.
package cors

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"
)

// Header names.
const (
	AllowOrigin      = "Access-Control-Allow-Origin"
	AllowCredentials = "Access-Control-Allow-Credentials"
	ExposeHeaders    = "Access-Control-Expose-Headers"
	RequestMethod    = "Access-Control-Request-Method"
)

// Permission is what a response allows one origin to read. The zero value allows nothing. It does
// not hold the origin, whose length a client chooses.
type Permission struct {
	Origin      bool // the response named the origin
	AnyOrigin   bool // the response had the wildcard
	Credentials bool
	Expose      []string  // the lines of Access-Control-Expose-Headers
	Expires     time.Time // for a caller that can ask again; Cache ignores it
}

// PermissionFor returns what the response headers h allow origin.
func PermissionFor(origin string, h http.Header) Permission {
	allowed := h[AllowOrigin]
	if len(allowed) != 1 || allowed[0] == "" || allowed[0] != "*" && allowed[0] != origin {
		return Permission{}
	}
	return Permission{
		Origin: allowed[0] != "*", AnyOrigin: allowed[0] == "*",
		Credentials: h.Get(AllowCredentials) == "true", Expose: slices.Clone(h[ExposeHeaders]),
	}
}

// Allowed reports whether the origin may read the response.
func (p Permission) Allowed() bool { return p.Origin || p.AnyOrigin }

// Allow sets the headers that permit the origin and its credentials, if p allows them.
func (p Permission) Allow(h http.Header, origin string) {
	if !p.Allowed() {
		return
	}
	if p.AnyOrigin {
		origin = "*"
	}
	h.Set(AllowOrigin, origin)
	if p.Credentials {
		h.Set(AllowCredentials, "true")
	}
}

// Key identifies an origin, method, host and path. It is a hash, because clients choose the length
// of its parts.
type Key [sha256.Size]byte

// NewKey returns the key of a request from r's origin to r's host.
func NewKey(r *http.Request, method, path string) Key {
	return sha256.Sum256(fmt.Appendf(nil, "%q%q%q%q", r.Header.Get("Origin"), method, r.Host, path))
}

// Cache holds the latest permission for each key. It is safe for concurrent use.
type Cache struct {
	entriesMax int
	mu         struct {
		sync.Mutex
		entries map[Key]Permission
	}
}

// NewCache returns a cache that evicts a random entry to stay within entriesMax.
func NewCache(entriesMax int) *Cache {
	c := &Cache{entriesMax: entriesMax}
	c.mu.entries = map[Key]Permission{}
	return c
}

// Get returns the zero Permission for an unknown key.
func (c *Cache) Get(key Key) Permission {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.entries[key]
}

// Put replaces the key's permission. A denial takes an entry only if it has an expiry.
func (c *Cache) Put(key Key, p Permission) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.mu.entries, key)
	if !p.Allowed() && p.Expires.IsZero() {
		return
	}
	if len(c.mu.entries) >= c.entriesMax {
		for victim := range c.mu.entries { // map order makes this a random eviction
			delete(c.mu.entries, victim)
			break
		}
	}
	c.mu.entries[key] = p
}

// Len returns the number of entries.
func (c *Cache) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.mu.entries)
}
