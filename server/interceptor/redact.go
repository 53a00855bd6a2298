package interceptor

import (
	"context"
	"log/slog"
	"strings"
)

// Redacted returns a handler that removes quoted text from logged errors. Database errors quote the
// key of the failing row, which contains an event ID. Every error value is redacted, because any of
// them may wrap a store error. A string is redacted only if it looks like a database error.
//
// Event IDs outside quotes are not removed, so stores must always quote them.
func Redacted(h slog.Handler) slog.Handler {
	if _, done := h.(redactingHandler); done {
		return h
	}
	return redactingHandler{h}
}

type redactingHandler struct{ slog.Handler }

// Handle implements slog.Handler.
func (r redactingHandler) Handle(ctx context.Context, record slog.Record) error {
	clean := true
	record.Attrs(func(a slog.Attr) bool {
		_, clean = redactAttr(a)
		return clean
	})
	if clean {
		return r.Handler.Handle(ctx, record)
	}
	out := slog.NewRecord(record.Time, record.Level, record.Message, record.PC)
	record.Attrs(func(a slog.Attr) bool {
		a, _ = redactAttr(a)
		out.AddAttrs(a)
		return true
	})
	return r.Handler.Handle(ctx, out)
}

// WithAttrs implements slog.Handler.
func (r redactingHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	out := make([]slog.Attr, len(attrs))
	for i := range attrs {
		out[i], _ = redactAttr(attrs[i])
	}
	return redactingHandler{r.Handler.WithAttrs(out)}
}

// WithGroup implements slog.Handler.
func (r redactingHandler) WithGroup(name string) slog.Handler {
	return redactingHandler{r.Handler.WithGroup(name)}
}

// redactAttr returns the redacted attribute, and whether it is unchanged.
func redactAttr(a slog.Attr) (shown slog.Attr, same bool) {
	switch a.Value.Kind() { //nolint:exhaustive // the others are numbers and times
	case slog.KindString:
		if text := a.Value.String(); isDatabaseError(text) {
			return slog.String(a.Key, redactQuoted(text)), false
		}
	case slog.KindGroup:
		members := a.Value.Group()
		out := make([]slog.Attr, len(members))
		same = true
		for i := range members {
			var unchanged bool
			out[i], unchanged = redactAttr(members[i])
			same = same && unchanged
		}
		return slog.Attr{Key: a.Key, Value: slog.GroupValue(out...)}, same
	case slog.KindAny:
		if err, ok := a.Value.Any().(error); ok && err != nil {
			return slog.String(a.Key, redactQuoted(err.Error())), false
		}
	}
	return a, true
}

func isDatabaseError(text string) bool { return strings.Contains(text, "SQLSTATE") }

// redactQuoted replaces text in single or double quotes with an ellipsis. An unterminated quote
// extends to the end. An apostrophe after a letter does not open a quote.
func redactQuoted(text string) string {
	if !strings.ContainsAny(text, `"'`) {
		return text
	}
	var b strings.Builder
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c != '"' && c != '\'' || c == '\'' && i > 0 && isLetter(text[i-1]) {
			b.WriteByte(c)
			continue
		}
		b.WriteByte(c)
		b.WriteString("…")
		if i = closingQuote(text, i); i < len(text) {
			b.WriteByte(c)
		}
	}
	return b.String()
}

// closingQuote returns the index of the quote that matches text[i], or len(text).
func closingQuote(text string, i int) int {
	quote := text[i]
	for i++; i < len(text) && text[i] != quote; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i, len(text))
}

func isLetter(c byte) bool { return c|0x20 >= 'a' && c|0x20 <= 'z' }
