package idemhttp

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"compress/zlib"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
)

// A response is stored as the handler sent it, possibly compressed. If a retry does not accept that
// content coding, the response is decompressed before it is replayed.

// decodedBytesMax bounds the decompressed size of a replayed body. A larger one is sent as stored.
const decodedBytesMax = 16 << 20

// encodedHeaders describe the compressed bytes, so they are dropped when a body is decompressed.
var encodedHeaders = []string{"Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5", "Etag"}

// restrictEncodings limits Accept-Encoding to the codings that every SDK can decode for a replay. r
// must be a copy, because its Header is replaced.
func restrictEncodings(r *http.Request) {
	offered := strings.Join(r.Header["Accept-Encoding"], ", ")
	if offered == "" {
		return
	}
	var kept []string
	for item := range strings.SplitSeq(offered, ",") {
		if coding, _ := parseCoding(item); coding == "gzip" || coding == "deflate" || coding == "identity" {
			kept = append(kept, strings.TrimSpace(item))
		}
	}
	if restricted := cmp.Or(strings.Join(kept, ", "), "identity"); restricted != offered {
		r.Header = maps.Clone(r.Header)
		r.Header.Set("Accept-Encoding", restricted)
	}
}

// parseCoding reads one item of Accept-Encoding.
func parseCoding(item string) (coding string, acceptable bool) {
	coding, parameter, _ := strings.Cut(strings.ToLower(item), ";")
	weight, err := strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64)
	return strings.TrimSpace(coding), err != nil || weight > 0
}

// acceptsCoding reports whether an Accept-Encoding value allows the coding. An empty value allows
// no compression, as most servers assume.
func acceptsCoding(acceptEncoding, coding string) bool {
	wildcard := false
	for item := range strings.SplitSeq(acceptEncoding, ",") {
		switch name, acceptable := parseCoding(item); name {
		case coding:
			return acceptable
		case "*":
			wildcard = acceptable
		}
	}
	return wildcard
}

// decodeFor decompresses the replay if r does not accept its coding.
func (p *replay) decodeFor(r *http.Request) {
	coding := strings.ToLower(strings.Join(p.header["Content-Encoding"], ","))
	if coding == "" || coding == "identity" || acceptsCoding(strings.Join(r.Header["Accept-Encoding"], ","), coding) {
		return
	}
	if body, ok := decompress(p.header, p.body, decodedBytesMax); ok {
		p.body = body
		for _, name := range encodedHeaders {
			p.header.Del(name)
		}
	}
}

// decompress undoes h's Content-Encoding. It returns false for an unknown coding, invalid data, or
// a result above limit.
func decompress(h http.Header, body []byte, limit int64) ([]byte, bool) {
	var reader io.ReadCloser
	var err error
	switch strings.ToLower(strings.Join(h["Content-Encoding"], ",")) {
	case "", "identity":
		return body, true
	case "gzip":
		reader, err = gzip.NewReader(bytes.NewReader(body))
	case "deflate":
		reader, err = zlib.NewReader(bytes.NewReader(body))
	default:
		return nil, false
	}
	if err != nil {
		return nil, false
	}
	body, err = io.ReadAll(http.MaxBytesReader(nil, reader, limit))
	return body, err == nil
}
