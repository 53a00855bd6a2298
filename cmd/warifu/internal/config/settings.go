package config

import (
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

// Setting is a configuration value that is also an environment variable and a
// flag.
type Setting struct {
	Key, Help string
	Dev       string // default of `warifu dev`
	Serve     string // default of `warifu serve`
}

// Group is a set of related settings.
type Group struct {
	Title    string
	Settings []Setting
}

// Groups holds every setting, in the order that --help lists them.
var Groups = []Group{
	{"Server", []Setting{
		{"listen", "address for the API, health checks and reflection", "127.0.0.1:8080", "127.0.0.1:8080"},
		{"metrics_listen", "address for /metrics, and for /debug/pprof if it is a loopback address; empty disables it ('warifu dev' then uses a loopback API address)", "", "127.0.0.1:9090"},
		{"public_path", "path prefix that a reverse proxy adds in front of this server, such as /warifu", "", ""},
		{"docs", "serve the documentation at /docs/, without authentication", "true", "true"},
		{"page_token_key_file", "file with a key of at least 16 bytes that signs page tokens; give all servers of a store the same key", "", ""},
		{"directory_max_age", "reject API requests when the cache of tenants and keys is older than this (at least 10s); 0 keeps serving during an outage of the store, and otherwise means 3m", "0s", "0s"},
		{"max_connection_age", "make clients reconnect after half to all of this time, so that a load balancer can give work to new servers; at least 1s (0 = no limit)", "30s", "30s"},
		{"streams", "let busy clients send their calls on WebSockets, which cost less CPU than HTTP requests; a load balancer cannot log or limit those calls", "true", "true"},
		{"drain_delay", "how long to keep serving after SIGTERM while /readyz fails", "0s", "5s"},
		{"shutdown_timeout", "how long requests in flight may take after the drain delay", "10s", "20s"},
	}},
	{"Store", []Setting{
		{"data", "directory of the embedded store", "./warifu-data", "./warifu-data"},
		{"store", "store URL: pebble:DIR, postgres://… or cockroach://…; a database on another host needs an sslmode; empty selects the embedded store in the data directory", "", ""},
		{"store_file", "file with the store URL, which keeps its password out of the process list and the environment; new connections reread its credentials", "", ""},
		{"memory_limit", "memory for a server on the embedded store, at least 128MiB; it sizes the caches and the Bloom filter and sets Go's soft limit (0 = no limit)", "0", "0"},
		{"undeclared_window_max", "longest redelivery window that a webhook preset or broker adapter can give the records of a consumer that declares none; 1d keeps the default retention", "45d", "45d"},
		{"sweep_grace", "minimum time between a record's expiry and its deletion; at least 1h, or 1s for demos on the embedded store", "1h", "1h"},
		{"sweep_period", "delay between sweeps of a shard, from 1s to 1h", "30s", "30s"},
	}},
	{"SQL store", []Setting{
		{"store_conns", "database connections for requests", "16", "16"},
		{"store_sweep_conns", "additional connections for sweeps and listings", "2", "2"},
		{"store_max_conns", "cap on all database connections of this process, at least 3; the pools shrink to fit (0 = no cap)", "0", "0"},
		{"store_pooler", "auto detects a connection pooler in front of PostgreSQL; on assumes one", poolerAuto, poolerAuto},
		{"store_isolation", "isolation level: read committed or serializable; empty selects the level that suits the database", "", ""},
		{"store_timeout", "timeout for a store call, including its retries", "5s", "5s"},
		{"store_connect_timeout", "timeout for opening a connection", "5s", "5s"},
		{"store_acquire_timeout", "how long a call waits for a free connection", "250ms", "250ms"},
		{"store_lock_timeout", "how long a call waits for a locked row before that event fails with OVERLOADED", "100ms", "100ms"},
		{"on_history_loss", "action after a PostgreSQL failover or restore that lost commits: mark (raise a finding and hold back the events at risk) or alert (only raise the finding, so lost events run again)", HistoryLossMark, HistoryLossMark},
		{"filter", "on or off: use a Bloom filter to answer recent duplicates with a read of the database instead of an insert", FilterOn, FilterOn},
		{"filter_memory", "memory for the Bloom filter in front of a database, from 1 MiB; each MiB holds at least the last 150,000 keys", "2MiB", "2MiB"},
	}},
	{"TLS and encryption", []Setting{
		{"tls_cert_file", "PEM file with the server certificate; enables TLS, and the server reloads it when it changes", "", ""},
		{"tls_key_file", "PEM file with the certificate's private key", "", ""},
		{"tls_client_ca_file", "PEM file with CA certificates; clients must present a certificate that one of them signed", "", ""},
		{"insecure_listen", "allow plain HTTP on a non-loopback address, for use behind a proxy that terminates TLS", "false", "false"},
		{"seal_key_files", "keys that encrypt results and team webhooks at rest, as comma-separated id=path pairs; new results use the first; empty disables encryption", "", ""},
	}},
	{"Quota", []Setting{
		{"quota_requests", "default per-tenant rate limit in requests per second (0 = unlimited)", "0", "0"},
		{"quota_items", "default per-tenant rate limit in claims and other batch items per second (0 = unlimited)", "0", "0"},
		{"quota_live_leases", "default per-tenant limit on active leases (0 = unlimited)", "0", "0"},
		{"quota_keys", "default per-tenant limit on retained records (0 = unlimited)", "0", "0"},
		{"quota_bytes", "default per-tenant storage quota (0 = unlimited)", "0", "0"},
		{"quota_in_doubt", "default per-tenant limit on in-doubt claims (0 = unlimited)", "0", "0"},
	}},
	{"Fail-open journal", []Setting{
		{"journal", "directory that records unprotected runs, which servers on a database can share; with off, FAIL_OPEN consumers fail closed; empty means DATA/journal for the embedded store, and otherwise journals in $STATE_DIRECTORY, $XDG_STATE_HOME/warifu, ~/.local/state/warifu or ./warifu-data", "", ""},
		{"journal_size", "size limit of the journal; when it is full, FAIL_OPEN consumers fail closed", "64MiB", "64MiB"},
		{"journal_grace", "how long clients have to reconcile their unprotected runs before the server does (at least 1s); a half-full journal is reconciled sooner", "10m", "10m"},
	}},
	{"Backup", []Setting{
		{"backup_dir", "directory for online backups of the embedded store; empty disables them", "", ""},
		{"backup_every", "interval between automatic backups (0 = on request only)", "0s", "0s"},
		{"backup_keep", "number of complete backups to keep", "7", "7"},
	}},
	{"Webhook", []Setting{
		{"webhook_url", "URL that receives a POST when claims become in doubt; must be https, or http on loopback", "", ""},
		{"webhook_secret_file", "file with one signing secret per line (whsec_ and 24-64 bytes in base64); list two during a rotation", "", ""},
		{"webhook_allow_hosts", "comma-separated host names that may resolve to private addresses", "", ""},
		{"webhook_include_event_ids", "send event IDs and claim descriptions, which may be personal data, in addition to hashes", "false", "false"},
		{"tenant_webhook_allow_hosts", "comma-separated hosts, each with an optional port, that tenants' webhooks may reach at a private or loopback address", "", ""},
	}},
	{"Console", []Setting{
		{"console", "serve the admin console at /console/", "true", "false"},
		{"public_url", "server URL as browsers see it, without a path, such as https://warifu.example.com; the OpenID Connect provider redirects to it", "", ""},
		{"oidc_issuer", "issuer URL of the OpenID Connect provider; empty allows sign-in with API keys only", "", ""},
		{"oidc_client_id", "OpenID Connect client ID", "", ""},
		{"oidc_client_secret_file", "file with the OpenID Connect client secret", "", ""},
		{"oidc_claim", "claim that lists the user's groups, in the ID token or else at the userinfo endpoint; may be a path such as realm_access.roles", "groups", "groups"},
		{"oidc_scopes", "space-separated scopes to request in addition to openid, or auto: email and profile, and also groups and offline_access where the provider takes them", scopesAuto, scopesAuto},
		{"oidc_group_keys", `comma-separated group=KEY_ID pairs; a user gets the permissions of the first matching group's key, or of its latest rotation, beside those of 'warifu groups' (write a comma in a name as \,)`, "", ""},
	}},
	{"Logging", []Setting{
		{"log_level", "debug, info, warn or error", "warn", "info"},
		{"log_format", "text, json or auto (text on a terminal, otherwise JSON)", system.LogAuto, system.LogAuto},
		{"log_hash_key_file", "file with a key of at least 16 bytes that hashes event IDs in logs (see 'warifu claims hash'); empty uses a new random key at each start", "", ""},
	}},
}

// Settings lists the settings of all groups.
var Settings = func() (all []Setting) {
	for _, g := range Groups {
		all = append(all, g.Settings...)
	}
	return all
}()

// EnvPrefix starts the name of every variable that configures this program.
const EnvPrefix = "WARIFU_"

// Variable returns the name of the setting's environment variable.
func (s Setting) Variable() string { return EnvPrefix + strings.ToUpper(s.Key) }

// Flag returns the name of the setting's flag.
func (s Setting) Flag() string { return strings.ReplaceAll(s.Key, "_", "-") }

// Type returns the kind of value that the setting takes, for the help.
func (s Setting) Type() string { return settingTypes()[s.Key] }

// settingTypes is computed once, because every run of the program binds the flags of several
// commands, and each search of Config's fields is slow.
var settingTypes = sync.OnceValue(func() map[string]string {
	types := make(map[string]string, len(Settings))
	for _, s := range Settings {
		types[s.Key] = s.findType()
	}
	return types
})

func (s Setting) findType() string {
	field, _ := input.Field(reflect.TypeFor[Config](), s.Key)
	switch {
	case input.IsSize(field.Tag):
		return "size"
	case field.Type == reflect.TypeFor[time.Duration]():
		return "duration"
	case reflect.Zero(field.Type).CanInt():
		return "int"
	case strings.HasSuffix(s.Key, "_file"):
		return "file"
	}
	return field.Type.String()
}

// ServeDefault selects the defaults of `warifu serve`.
func ServeDefault(s Setting) string { return s.Serve }

// DevDefault selects the defaults of `warifu dev`.
func DevDefault(s Setting) string { return s.Dev }

// BindFlags adds --config and a flag for every setting, grouped in the help.
func BindFlags(cmd *cobra.Command, defaultOf func(Setting) string) {
	bindConfigFlag(cmd)
	for _, g := range Groups {
		for _, s := range g.Settings {
			s.bind(cmd, defaultOf)
			cmdline.SetFlagGroup(cmd, s.Flag(), g.Title)
		}
	}
}

// BindStoreFlags adds --config, --store and the --store-* flags. It omits --data, which a command
// that supports the embedded store must add itself.
func BindStoreFlags(cmd *cobra.Command) {
	bindConfigFlag(cmd)
	for _, s := range Settings {
		if strings.HasPrefix(s.Key, "store") {
			s.bind(cmd, ServeDefault)
		}
	}
}

// BindSettings adds the flags of the named settings.
func BindSettings(cmd *cobra.Command, keys ...string) {
	for _, s := range Settings {
		if slices.Contains(keys, s.Key) {
			s.bind(cmd, ServeDefault)
		}
	}
}

func bindConfigFlag(cmd *cobra.Command) {
	cmd.Flags().String("config", "", "YAML configuration file (WARIFU_CONFIG)")
	cmdline.ShowType(cmd.Flags(), "file", "config")
}

// bind adds the setting as a string flag, so that Load parses flags, environment variables and the
// configuration file in the same way.
func (s Setting) bind(cmd *cobra.Command, defaultOf func(Setting) string) {
	value := defaultOf(s)
	if value == "0s" {
		value = "0" // pflag omits a default of "0" from the help
	}
	cmd.Flags().String(s.Flag(), value, s.Help+" ("+s.Variable()+")")
	cmdline.ShowType(cmd.Flags(), s.Type(), s.Flag())
	if s.Type() == "bool" {
		cmd.Flags().Lookup(s.Flag()).NoOptDefVal = "true"
	}
}
