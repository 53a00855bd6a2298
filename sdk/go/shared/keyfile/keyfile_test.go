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

// validKey returns an API key with a correct checksum.
func validKey(id string) string {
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

// wantKey waits until the file is due to be reread, and checks the key.
func wantKey(t *testing.T, f *File, want string) {
	t.Helper()
	time.Sleep(rereadInterval)
	if got := f.Key(); got != want {
		t.Fatalf("key = %q, want %q", got, want)
	}
}

// Kubernetes updates a secret volume by replacing the ..data link. The second key is in UTF-16.
func TestKeyIsReloadedWhenASecretVolumeChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := func(name string) string { return filepath.Join(t.TempDir(), name) }
		first, second, dir := in("key"), in("key"), t.TempDir()
		write(t, first, validKey("a")+"\n")
		write(t, second, "\xff\xfe"+strings.Join(strings.Split(validKey("b")+"\r\n", ""), "\x00")+"\x00")
		must(t, os.Symlink(filepath.Dir(first), dir+"/..data"))
		must(t, os.Symlink("..data/key", dir+"/key"))
		f, _ := open(t, dir+"/key")
		wantKey(t, f, validKey("a"))
		must(t, os.Symlink(filepath.Dir(second), dir+"/..data_tmp"))
		must(t, os.Rename(dir+"/..data_tmp", dir+"/..data"))
		wantKey(t, f, validKey("b"))
	})
}

func TestMissingOrHalfWrittenFileKeepsTheLastKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, validKey("a"))
		f, log := open(t, path)
		must(t, os.Remove(path))
		wantKey(t, f, validKey("a"))
		for n := range len(validKey("b")) {
			write(t, path, validKey("b")[:n])
			wantKey(t, f, validKey("a"))
		}
		if other, ok := f.Instead(validKey("a")); ok {
			t.Errorf("Instead offered %q, want no other key", other)
		}
		write(t, path, validKey("b"))
		wantKey(t, f, validKey("b"))
		if text := log.String(); strings.Count(text, "level=WARN") != 1 || strings.Contains(text, "secret") {
			t.Errorf("want one warning and no key in:\n%s", text)
		}
	})
}

// A client calls Instead after a server has refused a key. The old key is a fallback, because
// a server may not have loaded the new one yet.
func TestInsteadOffersTheNewKeyAndBrieflyTheOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, validKey("a"))
		f, _ := open(t, path)
		write(t, path, validKey("b"))
		for _, pair := range [][2]string{{"a", "b"}, {"b", "a"}, {"a", "b"}} {
			if got, ok := f.Instead(validKey(pair[0])); !ok || got != validKey(pair[1]) {
				t.Errorf("Instead(key %s) = %q, %t; want key %s", pair[0], got, ok, pair[1])
			}
		}
		time.Sleep(previousKept)
		if got, ok := f.Instead(validKey("b")); ok {
			t.Errorf("Instead offered %q after the fallback period, want no key", got)
		}
	})
}

func TestOpenRejectsAFileWithoutAValidKey(t *testing.T) {
	for _, text := range []string{"", " \n", "two words", "k\x00e\x00y\x00", "\x00k\x00e\x00y", strings.Repeat("k", bytesMax+1)} {
		path := filepath.Join(t.TempDir(), "key")
		write(t, path, text)
		if _, err := Open(path, time.Now, slog.Default()); err == nil {
			t.Errorf("Open accepted a file containing %.20q", text)
		}
	}
}
