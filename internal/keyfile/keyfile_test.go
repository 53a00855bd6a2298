package keyfile

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func issued(id string) string {
	body := "wf_test_" + id + "_secret"
	return fmt.Sprintf("%s_%08x", body, crc32.ChecksumIEEE([]byte(body)))
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must(t, os.WriteFile(path, []byte(text), 0o600))
}

func open(t *testing.T, path string) (*File, *bytes.Buffer) {
	t.Helper()
	var log bytes.Buffer
	f, err := Open(path, time.Now, slog.New(slog.NewTextHandler(&log, nil)))
	must(t, err)
	return f, &log
}

func wantKey(t *testing.T, f *File, want string) {
	t.Helper()
	time.Sleep(rereadInterval)
	if got := f.Key(); got != want {
		t.Fatalf("key = %q, want %q", got, want)
	}
}

func TestFollowsASecretVolume(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := func(name string) string { return filepath.Join(t.TempDir(), name) }
		first, second, dir := in("key"), in("key"), t.TempDir()
		write(t, first, issued("a")+"\n")
		write(t, second, "\xff\xfe"+strings.Join(strings.Split(issued("b")+"\r\n", ""), "\x00")+"\x00")
		must(t, os.Symlink(filepath.Dir(first), dir+"/..data"))
		must(t, os.Symlink("..data/key", dir+"/key"))
		f, _ := open(t, dir+"/key")
		wantKey(t, f, issued("a"))
		must(t, os.Symlink(filepath.Dir(second), dir+"/..data_tmp"))
		must(t, os.Rename(dir+"/..data_tmp", dir+"/..data"))
		wantKey(t, f, issued("b"))
	})
}

func TestKeepsTheLastCompleteKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, issued("a"))
		f, log := open(t, path)
		must(t, os.Remove(path))
		wantKey(t, f, issued("a"))
		for n := range len(issued("b")) {
			write(t, path, issued("b")[:n])
			wantKey(t, f, issued("a"))
		}
		if other, ok := f.Instead(issued("a")); ok {
			t.Errorf("offered %q", other)
		}
		write(t, path, issued("b"))
		wantKey(t, f, issued("b"))
		if text := log.String(); strings.Count(text, "level=WARN") != 1 || strings.Contains(text, "secret") {
			t.Errorf("want one warning and no key in:\n%s", text)
		}
	})
}

func TestInsteadOffersTheNewKeyAndBrieflyTheOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, issued("a"))
		f, _ := open(t, path)
		write(t, path, issued("b"))
		for _, pair := range [][2]string{{"a", "b"}, {"b", "a"}, {"a", "b"}} {
			if got, ok := f.Instead(issued(pair[0])); !ok || got != issued(pair[1]) {
				t.Errorf("instead of %s: %q, %t", pair[0], got, ok)
			}
		}
		time.Sleep(previousKept)
		if got, ok := f.Instead(issued("b")); ok {
			t.Errorf("still offers %q", got)
		}
	})
}

func TestOpenNeedsAKey(t *testing.T) {
	for _, text := range []string{"", " \n", "two words", strings.Repeat("k", bytesMax+1)} {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, text)
		if _, err := Open(path, time.Now, slog.Default()); err == nil {
			t.Errorf("accepted %.20q", text)
		}
	}
}
