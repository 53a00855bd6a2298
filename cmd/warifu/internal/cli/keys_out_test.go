package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/server/tenant"
)

// wantKeyFile checks a key file, and that it is alone in its directory.
func wantKeyFile(t *testing.T, path, key string) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil || string(text) != key+"\n" {
		t.Fatalf("the file has %q, %v; want %q", text, err, key)
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("key file: info %v, error %v; want mode 0600", info, err)
	}
	if all, err := os.ReadDir(filepath.Dir(path)); err != nil || len(all) != 1 {
		t.Errorf("the directory has %v (error %v), want only the key file", all, err)
	}
}

func TestOutWritesTheKeyToAPrivateFileInsteadOfPrinting(t *testing.T) {
	t.Parallel()
	f, path := newFakeAPI(t), filepath.Join(t.TempDir(), "keys", "shop.key")
	create := []string{"keys", "create", "--scope", "claim", "--reason", "r", "--out"}
	got := f.run(append(create, path, "-o", "json")...)
	got.Want(t, exit.OK, `"id": "key1"`, "")
	if strings.Contains(got.Stdout+got.Stderr, "secret_sum") {
		t.Errorf("the key was printed: %+v", got)
	}
	wantKeyFile(t, path, "wf_live_key1_secret_sum")

	// An unusable path or a dry run creates no key, and a failed rotation leaves the file intact.
	for _, bad := range []string{"", "-", filepath.Dir(path), filepath.Join(path, "below"), path + "-dir/", os.DevNull} {
		f.run(append(create, bad)...).Want(t, exit.Usage, "", "--out")
		f.run("keys", "rotate", "key1", "--reason", "r", "--out", bad).Want(t, exit.Usage, "", "--out")
	}
	f.run(append(create, path, "--dry-run")...).Want(t, exit.OK, "Dry run", "")
	if got := f.takeChanges(); got != "CreateKey" {
		t.Errorf("changes = %q, want only the first CreateKey", got)
	}
	f.failNext("RotateKey", apiError(warifuv1.Reason_REASON_PRECONDITION))
	f.run("keys", "rotate", "key1", "--reason", "r", "--out", path).Want(t, exit.Precondition, "", "")
	wantKeyFile(t, path, "wf_live_key1_secret_sum")
}

func TestRotateReadsTheKeyIDFromTheOutFileAndReplacesIt(t *testing.T) {
	t.Parallel()
	f, path, link := newFakeAPI(t), filepath.Join(t.TempDir(), "shop.key"), filepath.Join(t.TempDir(), "link")
	text, key := tenant.NewKey("live")
	f.mu.keys = append(f.mu.keys, &warifuv1.Key{Id: key.ID, Version: 1})
	f.run("keys", "rotate", "--reason", "r").Want(t, exit.Usage, "", "pass a key ID")
	f.run("keys", "rotate", "--reason", "r", "--out", path).Want(t, exit.Usage, "", "pass a key ID")
	if err := os.WriteFile(path, []byte(text+"\n"), 0o400); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	// The output names the old key, which stays valid until a given time.
	f.run("keys", "rotate", "--reason", "r", "--out", link).Want(t, exit.OK, key.ID+", until", "")
	// The fake returns this secret for every rotation.
	wantKeyFile(t, path, "wf_live_key9_secret_sum")
}

// A rotated key outlives the declared expiry, and --prune must not revoke it. FirstExpiresAt is the
// expiry of the key that it descends from. key1 is the old key, still valid after its rotation into key2.
func TestApplyKeepsARotatedKey(t *testing.T) {
	t.Parallel()
	f, declared := newFakeAPI(t), time.Date(2200, 1, 1, 0, 0, 0, 0, time.UTC)
	key := func(id string, expires time.Time) *warifuv1.Key {
		return &warifuv1.Key{
			Id: id, Note: "a", Scopes: []string{"claim"}, Version: 1, ExpiresAt: timestamppb.New(expires), FirstExpiresAt: timestamppb.New(declared),
		}
	}
	inOverlap := key("key1", declared.AddDate(0, 1, 0))
	inOverlap.RotatedAt = timestamppb.New(fakeNow)
	f.mu.keys = []*warifuv1.Key{inOverlap, key("key2", declared.AddDate(1, 0, 0))}
	const file = "keys: [{name: a, scopes: [claim], expires: 2200-01-01}]"
	f.apply(file, "--prune", "--yes").Want(t, exit.OK, "no change", "")
	// An earlier declared expiry fits neither key: apply creates 1 key and revokes 2.
	f.apply(strings.Replace(file, "2200", "2199", 1), "--prune", "--dry-run").Want(t, exit.OK, "would apply 3 changes", "")
	// The old key alone does not satisfy the declaration.
	f.mu.keys = f.mu.keys[:1]
	f.apply(file, "--prune", "--dry-run").Want(t, exit.OK, "would apply 1 change", "+ key a")
}
