package config

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/server/interceptor"
	"github.com/warifu/warifu/server/journal"
	"github.com/warifu/warifu/server/pagetoken"
	quotas "github.com/warifu/warifu/server/quota"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/sealed"
)

const journalOff = "off"

// servingConfig holds the settings for TLS, the fail-open journal, encryption, default quotas and
// the tenant cache.
type servingConfig struct {
	TLSCert      string        `yaml:"tls_cert_file"`
	TLSKey       string        `yaml:"tls_key_file"`
	TLSClientCA  string        `yaml:"tls_client_ca_file"`
	Insecure     bool          `yaml:"insecure_listen"`
	Journal      string        `yaml:"journal"`
	JournalSize  int64         `yaml:"journal_size" unit:"bytes"`
	JournalGrace time.Duration `yaml:"journal_grace"`
	SealKeys     string        `yaml:"seal_key_files"`
	LogHashKey   string        `yaml:"log_hash_key_file"`
	Requests     int64         `yaml:"quota_requests"`
	Items        int64         `yaml:"quota_items"`
	LiveLeases   int64         `yaml:"quota_live_leases"`
	Keys         int64         `yaml:"quota_keys"`
	Bytes        int64         `yaml:"quota_bytes" unit:"bytes"`
	InDoubt      int64         `yaml:"quota_in_doubt"`

	DirectoryMaxAge     time.Duration `yaml:"directory_max_age"`
	UndeclaredWindowMax time.Duration `yaml:"undeclared_window_max"`
}

func (c *Config) validateServing() error {
	var errs validationErrors
	if (c.TLSCert == "") != (c.TLSKey == "") {
		errs.addf("tls_cert_file", "must be set together with tls_key_file")
	}
	if c.TLSClientCA != "" && c.TLSCert == "" {
		errs.addf("tls_client_ca_file", "requires tls_cert_file and tls_key_file")
	}
	if c.JournalSize < journal.BytesMin {
		errs.addf("journal_size", "must be at least %s", format.Size(journal.BytesMin))
	}
	if c.JournalGrace < time.Second {
		errs.addf("journal_grace", "must be at least 1s, not %v", c.JournalGrace)
	}
	for key, n := range map[string]int64{
		"quota_requests": c.Requests, "quota_items": c.Items, "quota_live_leases": c.LiveLeases,
		"quota_keys": c.Keys, "quota_bytes": c.Bytes, "quota_in_doubt": c.InDoubt,
	} {
		if n < 0 {
			errs.addf(key, "%d is negative", n)
		}
	}
	if age := c.DirectoryMaxAge; age != 0 && age < tenant.AgeMaxMin {
		errs.addf("directory_max_age", "must be 0 or at least %v, not %v", tenant.AgeMaxMin, age)
	}
	errs.between("undeclared_window_max", c.UndeclaredWindowMax, claim.WindowMin, claim.WindowMax)
	if _, err := parseKEKFiles(c.SealKeys); err != nil {
		errs.addf("seal_key_files", "%w", err)
	}
	if c.SealKeys != "" && len(c.Tenants) > 0 {
		errs.addf("seal_key_files", "cannot be used with tenants in the configuration file, which have no data keys; create the tenants in the store")
	}
	return errors.Join(errs...)
}

// CheckServing checks the listen address, certificates and key files without opening the store.
// Store maintenance commands skip it: they share the configuration but may run on another machine.
func (c *Config) CheckServing(sys *system.System) error {
	var errs []error
	if c.TLSCert == "" {
		if err := tlsfiles.CheckPlaintext(c.Listen, c.Insecure); err != nil {
			errs = append(errs, fmt.Errorf("listen: %w", err))
		}
	} else if _, err := tlsfiles.NewReloader(c.tlsFiles(), sys.Now, slog.New(slog.DiscardHandler)); err != nil {
		errs = append(errs, err)
	}
	_, kekErr := c.KEKs()
	_, tokenErr := c.PageTokenKey()
	_, hashErr := c.EventHashKey()
	_, webhookErr := c.Webhook(sys)
	_, signOnErr := c.ReadSignOn()
	errs = append(errs, kekErr, tokenErr, hashErr, webhookErr, signOnErr)
	if err := errors.Join(errs...); err != nil {
		return exit.With(exit.Usage, fmt.Errorf("configuration: %w", err))
	}
	return nil
}

func (c *Config) tlsFiles() tlsfiles.Server {
	return tlsfiles.Server{Cert: c.TLSCert, Key: c.TLSKey, ClientCA: c.TLSClientCA}
}

// Quotas returns the default per-tenant limits.
func (c *Config) Quotas() quotas.Limits {
	return quotas.Limits{Requests: c.Requests, Items: c.Items, LiveLeases: c.LiveLeases, Keys: c.Keys, Bytes: c.Bytes, InDoubt: c.InDoubt}
}

// JournalDir returns the directory of the journal of unprotected runs, or "" if it is off.
func (c *Config) JournalDir(sys *system.System) string {
	switch {
	case c.Journal == journalOff:
		return ""
	case c.Journal != "":
		return c.Journal
	case c.target.IsSQL():
		// The name differs from the embedded store's, whose journal does not say which store it is for.
		return filepath.Join(cmp.Or(stateDir(sys), c.Data), "journals")
	}
	return filepath.Join(c.Data, "journal")
}

// stateDir returns a directory that a restarted server finds again from any working directory, or
// "" if there is none. Service accounts often have a home that is "/" or does not exist.
func stateDir(sys *system.System) string {
	if dir, _, _ := strings.Cut(sys.Env("STATE_DIRECTORY"), ":"); filepath.IsAbs(dir) { // from systemd
		return dir
	}
	if dir := sys.Env("XDG_STATE_HOME"); filepath.IsAbs(dir) {
		return filepath.Join(dir, "warifu")
	}
	home := sys.Env("HOME")
	if _, err := os.Stat(home); err != nil || !filepath.IsAbs(home) || home == "/" {
		return ""
	}
	return filepath.Join(home, ".local", "state", "warifu")
}

// kekFile is the ID and path of a key-encryption key.
type kekFile struct{ id, path string }

func parseKEKFiles(text string) (files []kekFile, err error) {
	if text == "" {
		return nil, nil
	}
	for part := range strings.SplitSeq(text, ",") {
		id, path, ok := strings.Cut(strings.TrimSpace(part), "=")
		if !ok || id == "" || path == "" {
			return nil, fmt.Errorf("%q is not id=path", part)
		}
		if slices.ContainsFunc(files, func(f kekFile) bool { return f.id == id }) {
			return nil, fmt.Errorf("two keys have the ID %q; IDs must be unique", id)
		}
		files = append(files, kekFile{id, path})
	}
	return files, nil
}

// KEKs reads the key-encryption keys, which protect the data keys that encrypt results. New data
// keys are protected by the first KEK.
func (c *Config) KEKs() ([]sealed.KEK, error) {
	files, err := parseKEKFiles(c.SealKeys)
	if err != nil {
		return nil, err
	}
	var keks []sealed.KEK
	for _, f := range files {
		text, err := readPrivateFile(f.path)
		if err != nil {
			return nil, fmt.Errorf("seal_key_files: %w", err)
		}
		kek, err := sealed.ParseKEK(f.id, text)
		if err != nil {
			return nil, fmt.Errorf("seal_key_files: %s: %w", f.path, err)
		}
		keks = append(keks, kek)
	}
	return keks, nil
}

const privateFileBytesMax = 64 << 10

// readPrivateFile reads a secret file, and rejects it if the permissions are too open. Group read
// access is allowed, because orchestrators mount secrets that way.
func readPrivateFile(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // read-only file
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if mode := info.Mode().Perm(); mode&0o037 != 0 {
		return nil, fmt.Errorf("other users can read or change %s (mode %04o); run: chmod 600 %s, and replace the key if it may have been read",
			path, mode, output.ShellWord(system.Absolute(path)))
	}
	data, err := input.Read(f, privateFileBytesMax)
	if err == nil {
		data, err = input.Text(data)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return data, nil
}

// EventHashKey reads the key that hashes event IDs in logs. It returns nil if none
// is configured, and the server then generates one.
func (c *Config) EventHashKey() ([]byte, error) {
	if c.LogHashKey == "" {
		return nil, nil
	}
	key, err := system.ReadSecretFile(c.LogHashKey)
	if err != nil {
		return nil, fmt.Errorf("log_hash_key_file: %w", err)
	}
	if len(key) < interceptor.EventHashKeyBytesMin {
		return nil, fmt.Errorf("log_hash_key_file: %s has %d bytes; the key needs at least %d", c.LogHashKey, len(key), interceptor.EventHashKeyBytesMin)
	}
	return []byte(key), nil
}

// PageTokenKey reads the key that signs page tokens. It returns nil if none is
// configured, and the server then generates one.
func (c *Config) PageTokenKey() ([]byte, error) {
	if c.PageTokenFile == "" {
		return nil, nil
	}
	key, err := system.ReadSecretFile(c.PageTokenFile)
	if err == nil && len(key) < pagetoken.KeyBytesMin {
		err = fmt.Errorf("%s has %d bytes; the key needs at least %d", c.PageTokenFile, len(key), pagetoken.KeyBytesMin)
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("page_token_key_file: %w", err))
	}
	return []byte(key), nil
}
