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
)

// How a response is stored: its body is the result's body, so that whoever looks
// at the event reads what the client read; the rest is metadata, which stays when
// a body is omitted. Header lines are form-encoded, which takes any bytes.
const (
	metaStatus  = "http-status"
	metaHeader  = "http-header"
	metaExpires = "http-expires" // RFC 3339
	metaLength  = "http-length"  // with metaSum: of a body that is not kept
	metaSum     = "http-sha256"
)

// Bounds of what is stored beside the body.
const (
	// headerBytesMax bounds the encoded header lines, so that all metadata stays
	// below the contract's 4 KiB.
	headerBytesMax = 3 << 10
	// contentTypeMax is the contract's bound.
	contentTypeMax = 255
)

// oversizedBody is longer than any result may be: given as a body it makes the client
// complete with TOO_LARGE. What is sent in its place is its digest; the digest of
// the true body is in the metadata, so that another result is still told apart.
// It is never written to, and so takes no memory.
var oversizedBody [512<<10 + 1]byte

// neverStoredHeaders are the headers that are of one connection, one credential or one moment.
// Those that Connection and Trailer name, and the middleware's own, are treated
// likewise.
var neverStoredHeaders = []string{
	"Set-Cookie", "Set-Cookie2", "Authorization", "Www-Authenticate", "Authentication-Info",
	"Proxy-Authorization", "Proxy-Authenticate", "Proxy-Authentication-Info",
	"Connection", "Proxy-Connection", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
	"Date", "Content-Length", "Idempotency-Key", "Access-Control-Expose-Headers",
}

// completion is the stored form of a response; left tells which headers found no
// room.
func (m *Middleware) completion(r *capturedResponse, expires time.Time) (c warifu.Completion, dropped []string) {
	lines, dropped := encodeHeader(m.storableHeaders(r.header))
	c = warifu.Completion{
		Body:     r.body,
		Metadata: map[string]string{metaStatus: strconv.Itoa(r.status), metaHeader: lines},
	}
	if t := r.header.Get("Content-Type"); isStorableContentType(t) {
		c.ContentType = t
	}
	if !expires.IsZero() {
		c.Metadata[metaExpires] = expires.UTC().Format(time.RFC3339)
	}
	if r.tooLarge {
		c.Body = oversizedBody[:]
		c.Metadata[metaLength], c.Metadata[metaSum] = strconv.FormatInt(r.size, 10), hex.EncodeToString(r.sum)
	}
	return c, dropped
}

// isStorableContentType reports whether the contract takes a content type: one that it does not
// take would cost the completion. It stays in the header lines.
func isStorableContentType(contentType string) bool {
	return len(contentType) <= contentTypeMax && utf8.ValidString(contentType) &&
		!strings.ContainsFunc(contentType, func(r rune) bool { return r < ' ' || r == 0x7f })
}

// storableHeaders are the headers that may be stored, and replayed.
func (m *Middleware) storableHeaders(h http.Header) http.Header {
	kept := http.Header{}
	deny := slices.Concat(neverStoredHeaders, m.deny)
	deny = append(append(deny, headerNamesIn(h, "Connection")...), headerNamesIn(h, "Trailer")...)
	for name, values := range h {
		name = http.CanonicalHeaderKey(name)
		if !slices.Contains(deny, name) && (len(m.allow) == 0 || slices.Contains(m.allow, name)) {
			kept[name] = values
		}
	}
	return kept
}

// headerNamesIn are the headers that the value of another one names.
func headerNamesIn(h http.Header, by string) (names []string) {
	for _, line := range h.Values(by) {
		for name := range strings.SplitSeq(line, ",") {
			names = append(names, http.CanonicalHeaderKey(strings.TrimSpace(name)))
		}
	}
	return names
}

// encodeHeader writes header lines, as many as have room: those that say what the
// body is before the others, and short ones first.
func encodeHeader(h http.Header) (lines string, dropped []string) {
	size := func(name string) int { return len(url.Values{name: h[name]}.Encode()) + 1 }
	rank := func(name string) int {
		if strings.HasPrefix(name, "Content-") || name == "Location" || name == "Etag" {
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
	status  int // 0: it is not known any more
	header  http.Header
	body    []byte
	omitted warifu.Omission
	expires time.Time
}

// readStored reads a stored response back. What another program stored for the
// event, such as an operator who resolved it, has a body at most.
func (m *Middleware) readStored(s *warifu.Stored) (replay, error) {
	p := replay{header: http.Header{}, body: s.Body, omitted: s.Omitted}
	if _, ok := s.Metadata[metaSum]; ok && p.omitted == warifu.NotOmitted {
		p.omitted = warifu.TooLarge
	}
	if p.omitted != warifu.NotOmitted {
		p.body = nil
	}
	status, ok := s.Metadata[metaStatus]
	if !ok {
		return p, nil
	}
	lines, err := url.ParseQuery(s.Metadata[metaHeader])
	if err != nil {
		return p, fmt.Errorf("read stored header: %w", err)
	}
	if p.status, err = strconv.Atoi(status); err != nil || p.status < 200 || p.status > 999 {
		return p, fmt.Errorf("read stored status %q: out of range", status)
	}
	p.header = m.storableHeaders(http.Header(lines)) // also what was stored before a name was denied
	if at, ok := s.Metadata[metaExpires]; ok {
		if p.expires, err = time.Parse(time.RFC3339, at); err != nil {
			return p, fmt.Errorf("read stored expiry: %w", err)
		}
	}
	return p, nil
}

// bodyHeaders describe a body, and go when it does.
var bodyHeaders = []string{
	"Content-Type", "Content-Encoding", "Content-Language", "Content-Disposition", "Content-Range", "Content-Location",
	"Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag",
}

// write sends the replay. Without its body it has the status that the client is to
// know, so that it does not try again under another key, and a header that says
// what is missing.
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
		h["Content-Type"] = nil // no guess about nothing
	}
	addHeaders()
	writeResponse(w, p.status, p.body)
}
