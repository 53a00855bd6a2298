package idemhttp

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/internal/idem"
	"github.com/warifu/warifu/sdk/go/shared/cors"
)

// The metadata keys of a stored response. The response body is stored unchanged as the result's
// body, so an operator sees what the client received. Everything else is metadata, which is kept
// even if the body is omitted. Headers are form-encoded, because they can contain any bytes.
const (
	metaStatus  = "http-status"
	metaHeader  = "http-header"
	metaHost    = "http-host"    // from hostName
	metaExpires = "http-expires" // RFC 3339
	metaLength  = "http-length"  // this and metaSum are set only for an omitted body
	metaSum     = "http-sha256"
)

const (
	// headerBytesMax keeps the metadata with the encoded headers below the server's 4 KiB limit.
	headerBytesMax = 3 << 10
	// contentTypeMax is the longest content type, in bytes, that the Warifu server accepts.
	contentTypeMax = 255
)

// oversizedBody stands in for a body that was too large to buffer. It exceeds every result size
// limit, so the SDK marks the result TOO_LARGE and sends a hash instead of these bytes. The real
// body's hash is in the metadata, so different responses stay distinguishable. The array is never
// written, so it uses no physical memory.
var oversizedBody [512<<10 + 1]byte

// completion returns the stored form of the handler's response, and the names of the headers that did not fit.
func (x *exchange) completion() (c warifu.Completion, dropped []string) {
	r := &x.response
	lines, dropped := encodeHeader(x.m.storableHeaders(r.header))
	c = warifu.Completion{
		Body:     r.body,
		Metadata: map[string]string{metaStatus: strconv.Itoa(r.status), metaHeader: lines},
	}
	if t := r.header.Get("Content-Type"); isStorableContentType(t) {
		c.ContentType = t
	}
	if x.m.cfg.Webhook == nil { // a sender may redeliver to a fallback URL
		c.Metadata[metaHost] = x.host
	}
	if !x.expires.IsZero() {
		c.Metadata[metaExpires] = x.expires.UTC().Format(time.RFC3339)
	}
	if r.tooLarge {
		c.Body = oversizedBody[:]
		c.Metadata[metaLength], c.Metadata[metaSum] = strconv.FormatInt(r.size, 10), hex.EncodeToString(r.sum)
	}
	return c, dropped
}

// isStorableContentType reports whether the server accepts contentType. A content type that the
// server would reject is stored only among the headers, so that the completion does not fail.
func isStorableContentType(contentType string) bool {
	return len(contentType) <= contentTypeMax && utf8.ValidString(contentType) &&
		!strings.ContainsFunc(contentType, func(r rune) bool { return r < ' ' || r == 0x7f })
}

// storableHeaders also omits the middleware's headers, and any header listed in Connection or Trailer.
func (m *Middleware) storableHeaders(h http.Header) http.Header {
	kept := http.Header{}
	deny := slices.Concat(idem.NeverStoredHeaders, m.deny)
	deny = append(append(deny, headerNamesIn(h, "Connection")...), headerNamesIn(h, "Trailer")...)
	for name, values := range h {
		name = http.CanonicalHeaderKey(name)
		if !slices.Contains(deny, name) && m.allows(name) {
			kept[name] = values
		}
	}
	return kept
}

// allows applies Config.AllowHeaders to a canonical name.
func (m *Middleware) allows(name string) bool {
	if slices.Contains(m.allow, name) || slices.Contains(corsHeaders, name) {
		return true
	}
	return (len(m.allow) == 0 || slices.Contains(m.allow, "*")) && !idem.IsCredentialHeader(name)
}

// encodeHeader form-encodes as many headers as fit in headerBytesMax. Content-*, Location, Etag and
// the allowed origin have priority, followed by the shortest headers.
func encodeHeader(h http.Header) (lines string, dropped []string) {
	size := func(name string) int { return len(url.Values{name: h[name]}.Encode()) + 1 }
	rank := func(name string) int {
		if strings.HasPrefix(name, "Content-") || name == "Location" || name == "Etag" || name == cors.AllowOrigin {
			return 0
		}
		return size(name)
	}
	names := slices.SortedFunc(maps.Keys(h), func(a, b string) int { return cmp.Or(rank(a)-rank(b), strings.Compare(a, b)) })
	fit, bytesLeft := url.Values{}, headerBytesMax
	for _, name := range names {
		if n := size(name); n <= bytesLeft {
			bytesLeft -= n
			fit[name] = h[name]
		} else {
			dropped = append(dropped, name)
		}
	}
	return fit.Encode(), dropped
}

// replay is a stored response.
type replay struct {
	status  int // 0 if no status was stored
	header  http.Header
	body    []byte
	omitted warifu.Omission
	expires time.Time
}

// readStored decodes a stored response. A result from another source, such as an operator who
// resolved the event, has no status or headers.
func (m *Middleware) readStored(s *warifu.Stored) (replay, error) {
	stored := replay{header: http.Header{}, body: s.Body, omitted: s.Omitted}
	if _, ok := s.Metadata[metaSum]; ok && stored.omitted == warifu.NotOmitted {
		stored.omitted = warifu.TooLarge
	}
	if stored.omitted != warifu.NotOmitted {
		stored.body = nil
	}
	status, ok := s.Metadata[metaStatus]
	if !ok {
		return stored, nil
	}
	lines, err := url.ParseQuery(s.Metadata[metaHeader])
	if err != nil {
		return stored, fmt.Errorf("read stored header: %w", err)
	}
	if stored.status, err = strconv.Atoi(status); err != nil || stored.status < 200 || stored.status > 999 {
		return stored, fmt.Errorf("read stored status %q: out of range", status)
	}
	// Without its encryption key, a result keeps only the status. That is of no use in a redirect.
	if _, ok := s.Metadata[metaHeader]; !ok && stored.omitted != warifu.NotOmitted && stored.status/100 == 3 {
		return stored, fmt.Errorf("read stored redirect: its headers are omitted: %s", stored.omitted)
	}
	stored.header = m.storableHeaders(http.Header(lines)) // the deny list may have grown since the response was stored
	if at, ok := s.Metadata[metaExpires]; ok {
		if stored.expires, err = time.Parse(time.RFC3339, at); err != nil {
			return stored, fmt.Errorf("read stored expiry: %w", err)
		}
	}
	return stored, nil
}

// bodyHeaders describe the body, so a replay without its body omits them.
var bodyHeaders = []string{
	"Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Content-Range", "Content-Location",
	"Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag",
}

// write sends the replay. If the body was omitted, a header gives the reason. The status stays the
// original one, so that the client does not repeat the request with a new key.
func (p *replay) write(w http.ResponseWriter, addHeaders func()) {
	h := w.Header()
	for name, values := range p.header {
		h[name] = slices.Clone(values)
	}
	if p.omitted != warifu.NotOmitted {
		for _, name := range bodyHeaders {
			h.Del(name)
		}
		h.Set(headerOmitted, p.omitted.String())
		h["Content-Type"] = nil // disables content sniffing
	}
	addHeaders()
	writeResponse(w, p.status, p.body)
}
