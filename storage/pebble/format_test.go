package pebble

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// After a downgrade, the files must stay usable for the newer binary.
func TestOpenRejectsANewerFormatAndChangesNoFile(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		alter     func(t *testing.T, dir string)
		wantError string
	}{
		"layout": {raiseStoreFormat, fmt.Sprintf("has format %d but this binary supports %d", identityFormat+1, identityFormat)},
		"engine": {raiseEngineFormat, "format"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			s, err := Open(withSmallBuffers(Config{Dir: dir, Clock: time.Now}))
			if err != nil {
				t.Fatal(err)
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			c.alter(t, dir)
			before := readTree(t, dir)
			if s, err = Open(withSmallBuffers(Config{Dir: dir, Clock: time.Now})); err == nil {
				t.Error("Open accepted a newer format")
				err = s.Close()
			}
			if err == nil || !strings.Contains(err.Error(), c.wantError) {
				t.Errorf("Open = %v, want an error with %q", err, c.wantError)
			}
			if after := readTree(t, dir); !maps.Equal(before, after) {
				t.Errorf("Open changed the files from %v\nto %v", before, after)
			}
		})
	}
}

func raiseStoreFormat(t *testing.T, dir string) {
	t.Helper()
	file := filepath.Join(dir, identityName)
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	var id identity
	if err := json.Unmarshal(text, &id); err != nil {
		t.Fatal(err)
	}
	id.Format++
	id.Sum = id.sum()
	if text, err = json.Marshal(id); err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// raiseEngineFormat raises the engine's format, which is part of a file's name.
func raiseEngineFormat(t *testing.T, dir string) {
	t.Helper()
	mark := func(v pebble.FormatMajorVersion) string { return fmt.Sprintf(".%03d", uint64(v)) }
	files, err := filepath.Glob(filepath.Join(dir, "db", "marker.format-version.*"+mark(formatVersion)))
	if err != nil || len(files) != 1 {
		t.Fatalf("format markers = %q, %v; want exactly one", files, err)
	}
	if err := os.Rename(files[0], strings.TrimSuffix(files[0], mark(formatVersion))+mark(formatVersion+1)); err != nil {
		t.Fatal(err)
	}
}

// readTree maps each file under dir to its contents.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(path)
		all[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}
