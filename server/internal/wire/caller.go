package wire

import (
	"encoding/hex"
	"fmt"
	"strings"
	"unicode/utf8"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
)

const limitTraceID = "32 hexadecimal digits"

var limitWorker = fmt.Sprintf("at most %d bytes of UTF-8 without NUL", claim.WorkerBytesMax)

// caller validates a claim's worker name and trace ID, and writes them to c.
func (v *Validator) caller(m *warifuv1.ClaimRequest, c *claim.Caller) *fault.Fault {
	c.KeyID, c.Worker = v.Principal.KeyID, m.GetHistoryWorker()
	if w := c.Worker; w != "" && (len(w) > claim.WorkerBytesMax || strings.IndexByte(w, 0) >= 0 || !utf8.ValidString(w)) {
		return fault.Invalid("history_worker", limitWorker)
	}
	if m.GetHistoryTraceId() != "" {
		var ok bool
		if c.TraceID, ok = parseTraceID(m.GetHistoryTraceId()); !ok {
			return fault.Invalid("history_trace_id", limitTraceID)
		}
	}
	return nil
}

func parseTraceID(s string) (id claim.TraceID, ok bool) {
	if len(s) != 2*len(id) {
		return id, false
	}
	if _, err := hex.Decode(id[:], []byte(s)); err != nil {
		return claim.TraceID{}, false
	}
	return id, true
}

// TraceParent returns the trace ID in a W3C traceparent header, or zero if there is none.
func TraceParent(header string) claim.TraceID {
	_, rest, _ := strings.Cut(header, "-")
	digits, _, _ := strings.Cut(rest, "-")
	id, _ := parseTraceID(digits)
	return id
}

// Caller converts c to its API message, adding the name of the API key.
func Caller(table *tenant.Table, id claim.TenantID, c claim.Caller) *warifuv1.Caller {
	m := &warifuv1.Caller{KeyId: c.KeyID, KeyName: table.KeyName(id, c.KeyID), Worker: c.Worker}
	if c.TraceID != (claim.TraceID{}) {
		m.TraceId = hex.EncodeToString(c.TraceID[:])
	}
	return m
}
