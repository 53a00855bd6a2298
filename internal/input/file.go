package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/warifu/warifu/sdk/go/shared/readlimit"
)

// Read reads all of r. It fails with ErrTooLarge if that is more than limit bytes.
func Read(r io.Reader, limit int64) ([]byte, error) {
	data, err := readlimit.All(r, limit)
	if errors.Is(err, readlimit.ErrTooLarge) {
		return nil, errorf(ErrTooLarge, "%v", err)
	}
	return data, err
}

// ReadFile is Read for a file. Its errors name the file.
func ReadFile(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // read only
	data, err := Read(f, limit)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// Text returns a file as UTF-8 without a byte order mark. It converts UTF-16 that has a mark, as
// Windows editors and PowerShell write it, and refuses anything else that is not UTF-8.
func Text(data []byte) ([]byte, error) {
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), data) // writes U+FFFD instead of failing
	mayHaveLosses, number := !utf8.Valid(data), 0                           // in valid UTF-8, U+FFFD is the file's own
	for line := range bytes.Lines(text) {
		number++
		switch {
		case bytes.IndexByte(line, 0) >= 0:
			return nil, errorf(ErrSyntax, "the text has NUL bytes, as binary data or UTF-16 without a byte order mark does; save it as UTF-8").at(number, "")
		case mayHaveLosses && bytes.ContainsRune(line, utf8.RuneError):
			return nil, errorf(ErrSyntax, "the text is not UTF-8; save it as UTF-8").at(number, "")
		}
	}
	return text, nil
}

// Secret is like Text, but also trims white space.
func Secret(data []byte) (string, error) {
	text, err := Text(data)
	return strings.TrimSpace(string(text)), err
}
