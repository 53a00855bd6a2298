package report

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/warifu/warifu/internal/input"
)

// bytesMax limits the size of a report file. A report grows by about 600 bytes per second of load,
// so this allows for a five-day test.
const bytesMax = 256 << 20

// Errors that Read returns.
var (
	// ErrNoReport means that the input is not a report, or is corrupt.
	ErrNoReport = errors.New("not a valid load test report")
	// ErrVersion means that the report has another format version. Read it with the release that
	// wrote it.
	ErrVersion = errors.New("unsupported report version; use the Warifu release that wrote it")
)

// Write writes the report as JSON, for Read.
func (r *Report) Write(w io.Writer) error {
	enc := json.NewEncoder(w)
	enc.SetIndent("", " ")
	if err := enc.Encode(r); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}

// Read decodes and validates a report, so that the result is safe to compute with even if the file
// is untrusted. It ignores unknown fields, which a newer release may have added.
func Read(from io.Reader) (*Report, error) { return read(from, bytesMax) }

func read(from io.Reader, limit int64) (*Report, error) {
	text, err := input.Read(from, limit)
	if errors.Is(err, input.ErrTooLarge) {
		return nil, fmt.Errorf("read the report: %w: %w", err, ErrNoReport)
	}
	if err != nil {
		return nil, fmt.Errorf("read the report: %w", err)
	}
	if text, err = input.Text(text); err != nil {
		return nil, fmt.Errorf("read the report: %w: %w", ErrNoReport, err)
	}
	var header struct {
		Version *int `json:"version"`
	}
	if err := json.Unmarshal(text, &header); err != nil {
		return nil, fmt.Errorf("read the report: %w: %w", ErrNoReport, err)
	}
	if header.Version == nil {
		return nil, fmt.Errorf("read the report: the version field is missing: %w", ErrNoReport)
	}
	if *header.Version != Version {
		return nil, fmt.Errorf("read the report: it has version %d, not %d: %w", *header.Version, Version, ErrVersion)
	}
	r := &Report{}
	if err := json.Unmarshal(text, r); err != nil {
		return nil, fmt.Errorf("read the report: %w: %w", ErrNoReport, err)
	}
	if err := r.check(); err != nil {
		return nil, fmt.Errorf("read the report: %w: %w", ErrNoReport, err)
	}
	return r, nil
}
