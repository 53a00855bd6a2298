package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding/unicode"

	"github.com/warifu/warifu/internal/readlimit"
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

// Text converts UTF-16 to UTF-8 and removes a byte order mark, so that files from Windows editors
// and PowerShell redirections can be read. It returns any other data unchanged.
func Text(data []byte) []byte {
	order := unicode.LittleEndian
	switch {
	case len(data) < 2 || len(data)%2 != 0:
		return bytes.TrimPrefix(data, []byte("\ufeff"))
	case data[0] == 0xff && data[1] == 0xfe, data[0] != 0 && data[1] == 0:
	case data[0] == 0xfe && data[1] == 0xff, data[0] == 0 && data[1] != 0:
		order = unicode.BigEndian
	default:
		return bytes.TrimPrefix(data, []byte("\ufeff"))
	}
	text, err := unicode.UTF16(order, unicode.UseBOM).NewDecoder().Bytes(data)
	if err != nil {
		return data
	}
	return text
}

// Secret is like Text, but also trims white space. Because a random binary key can look like UTF-16
// by chance, Secret skips the conversion if it yields characters that are unlikely in a typed
// secret.
func Secret(data []byte) string {
	text := string(Text(data))
	if !bytes.HasPrefix(data, []byte("\ufeff")) && strings.ContainsFunc(text, func(r rune) bool { return r >= 0x800 }) {
		text = string(data)
	}
	return strings.TrimSpace(text)
}
