package input

import (
	"errors"
	"fmt"
)

// Errors of this package wrap one of these.
var (
	ErrSyntax     = errors.New("invalid syntax")
	ErrAmbiguous  = errors.New("ambiguous number")
	ErrFraction   = errors.New("not a whole number")
	ErrRange      = errors.New("out of range")
	ErrTooLarge   = errors.New("input too large")
	ErrDocuments  = errors.New("more than one YAML document")
	ErrWhitespace = errors.New("tab or no-break space")
	ErrUnknownKey = errors.New("unknown key")
)

// Error describes invalid input.
type Error struct {
	Kind    error // one of the Err variables
	Line    int   // 0 if the input is not a file
	Key     string
	Message string
}

func (e *Error) Error() string {
	text := e.Message
	if e.Key != "" {
		text = e.Key + ": " + text
	}
	if e.Line > 0 {
		text = fmt.Sprintf("line %d: %s", e.Line, text)
	}
	return text
}

func (e *Error) Unwrap() error { return e.Kind }

func errorf(kind error, format string, args ...any) *Error {
	return &Error{Kind: kind, Message: fmt.Sprintf(format, args...)}
}

func (e *Error) at(line int, key string) *Error {
	e.Line, e.Key = line, key
	return e
}
