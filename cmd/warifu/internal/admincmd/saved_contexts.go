package admincmd

import (
	"errors"
	"fmt"
	"io"
	"net/netip"
	"net/url"
	"regexp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/cmd/warifu/internal/tlsfiles"
	"github.com/warifu/warifu/internal/input"
	"github.com/warifu/warifu/server/tenant"
)

// ContextCommand returns `warifu context`.
func ContextCommand(sys *system.System) *cobra.Command {
	cmd := &cobra.Command{
		Use: "context", Short: "Save server URLs and API keys under names", Args: cobra.NoArgs, RunE: cmdline.NeedsCommand,
		Long: `A context is a saved server URL and API key. For a platform admin key, it can also
name a tenant. Commands that call a server take these settings from, in order:

  1. their flags
  2. the context that --context names
  3. WARIFU_URL, WARIFU_API_KEY and WARIFU_API_KEY_FILE
  4. the context that WARIFU_CONTEXT names, or else the current context

Contexts are stored in $XDG_CONFIG_HOME/warifu/contexts.yaml (by default
~/.config/warifu/contexts.yaml). The file must be accessible only to its owner.

A context's key, tenant and TLS files apply only to its own URL, and its key is never
sent to another one. Likewise, a key from an environment variable is never sent to a
URL that comes only from a context.`,
		Example: `  warifu context add prod --url https://warifu.example.com --api-key-file prod.key
  warifu context use prod`,
	}
	cmd.AddCommand(newContextAdd(sys), newContextUse(sys), newContextList(sys), newContextShow(sys), newContextRemove(sys))
	return cmd
}

func newContextAdd(sys *system.System) *cobra.Command {
	var c client.Context
	var stdin, replace bool
	cmd := &cobra.Command{
		Use: "add NAME", Short: "Save a server URL and an API key as a context", Args: cobra.ExactArgs(1),
		Long: `Saves a server URL and an API key under a name. If there is no current context, the
new one becomes current. With --api-key-file, only the path of the key is saved. With
--api-key-stdin, the key itself is saved in the contexts file.`,
		Example: `  warifu context add prod --url https://warifu.example.com --api-key-file prod.key
  warifu context add shop --url https://warifu.example.com --api-key-file admin.key --tenant shop`,
	}
	cmd.Flags().StringVar(&c.URL, "url", "", "server URL (required)")
	cmd.Flags().StringVar(&c.APIKeyFile, "api-key-file", "", "`file` with the API key, read each time the context is used")
	cmd.Flags().BoolVar(&stdin, "api-key-stdin", false, "read the API key from standard input")
	cmd.Flags().StringVar(&c.Tenant, "tenant", "", "tenant to act on with a platform admin key")
	cmd.Flags().StringVar(&c.CAFile, "ca-file", "", "PEM `file` with CA certificates that verify the server (default: the system's)")
	cmd.Flags().StringVar(&c.ClientCertFile, "client-cert-file", "", "PEM `file` with a client certificate for mutual TLS")
	cmd.Flags().StringVar(&c.ClientKeyFile, "client-key-file", "", "PEM `file` with the client certificate's private key")
	cmd.Flags().BoolVar(&replace, "replace", false, "overwrite an existing context with this name")
	cmd.MarkFlagsMutuallyExclusive("api-key-file", "api-key-stdin")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		name := args[0]
		if !contextNameForm.MatchString(name) {
			return exit.Usagef("a context name must be 1-64 characters of [A-Za-z0-9._-] and start with a letter or digit")
		}
		contexts, err := client.ReadContexts(sys)
		if err != nil {
			return err
		}
		if _, exists := contexts.Contexts[name]; exists && !replace {
			return exit.With(exit.Conflict, fmt.Errorf("context %q already exists; pass --replace to overwrite it", name))
		}
		if err := checkContext(&c, sys, stdin); err != nil {
			return err
		}
		contexts.Contexts[name] = c
		if contexts.Current == "" {
			contexts.Current = name
		}
		if strings.HasPrefix(c.URL, "http://") && !isLoopbackURL(c.URL) {
			output.Row(sys.Stderr, "warning: http:// sends the API key and all data unencrypted")
		}
		if err := contexts.Write(); err != nil {
			return err
		}
		output.Row(sys.Stderr, fmt.Sprintf("saved context %q in %s; the current context is %q", name, contexts.Path, contexts.Current))
		return nil
	}
	return cmd
}

// checkContext validates a new context and makes its paths absolute. It reads the API key to catch
// a malformed one early.
func checkContext(c *client.Context, sys *system.System, stdin bool) error {
	if c.URL == "" {
		return exit.Usagef("--url is required")
	}
	if err := client.CheckServerURL(c.URL); err != nil {
		return err
	}
	for _, path := range []*string{&c.CAFile, &c.ClientCertFile, &c.ClientKeyFile} {
		if *path != "" {
			*path = system.Absolute(*path)
		}
	}
	if _, err := tlsfiles.ClientConfig(tlsfiles.Client{CA: c.CAFile, Cert: c.ClientCertFile, Key: c.ClientKeyFile}, sys.Now); err != nil {
		return exit.With(exit.Usage, err)
	}
	var key string
	var err error
	switch {
	case stdin:
		key, err = readKeyLine(sys.Stdin)
		c.APIKey = key
	case c.APIKeyFile != "":
		c.APIKeyFile = system.Absolute(c.APIKeyFile)
		key, err = client.ReadKey(c.APIKeyFile)
	default:
		return exit.Usagef("no API key: pass --api-key-file or --api-key-stdin")
	}
	if err != nil {
		return err
	}
	if _, _, ok := tenant.ParseKey(key); !ok {
		return exit.Usagef("the API key is malformed or mistyped; a key has the form wf_ENVIRONMENT_ID_SECRET_CHECKSUM")
	}
	return nil
}

const keyBytesMax = 4 << 10

func readKeyLine(r io.Reader) (string, error) {
	b, err := input.Read(r, keyBytesMax)
	if err != nil {
		return "", exit.With(exit.Usage, fmt.Errorf("read the API key: %w", err))
	}
	key, err := input.Secret(b)
	if err != nil {
		return "", exit.Usagef("read the API key: %v", err)
	}
	return key, nil
}

func isLoopbackURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(u.Hostname())
	return u.Hostname() == "localhost" || err == nil && ip.IsLoopback()
}

func newContextUse(sys *system.System) *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Set the current context", Args: cobra.ExactArgs(1),
		Example:           "  warifu context use prod",
		ValidArgsFunction: completeContext(sys),
		RunE: func(_ *cobra.Command, args []string) error {
			contexts, err := client.ReadContexts(sys)
			if err != nil {
				return err
			}
			if _, err := contexts.Get(args[0]); err != nil {
				return err
			}
			contexts.Current = args[0]
			return contexts.Write()
		},
	}
}

func newContextRemove(sys *system.System) *cobra.Command {
	return &cobra.Command{
		Use: "remove NAME", Short: "Remove a context without revoking its key", Args: cobra.ExactArgs(1),
		Example:           "  warifu context remove staging",
		ValidArgsFunction: completeContext(sys),
		RunE: func(_ *cobra.Command, args []string) error {
			contexts, err := client.ReadContexts(sys)
			if err != nil {
				return err
			}
			if _, err := contexts.Get(args[0]); err != nil {
				return err
			}
			delete(contexts.Contexts, args[0])
			if contexts.Current == args[0] {
				contexts.Current = ""
			}
			return contexts.Write()
		},
	}
}

// contextOutput is a context for display, with its API key masked.
type contextOutput struct {
	Name       string `json:"name"`
	Current    bool   `json:"current"`
	URL        string `json:"url"`
	APIKey     string `json:"apiKey,omitempty"`
	APIKeyFile string `json:"apiKeyFile,omitempty"`
	Tenant     string `json:"tenant,omitempty"`
	CAFile     string `json:"caFile,omitempty"`
	ClientCert string `json:"clientCertFile,omitempty"`
	ClientKey  string `json:"clientKeyFile,omitempty"`
}

func contextOutputOf(file *client.ContextFile, name string) contextOutput {
	c := file.Contexts[name]
	out := contextOutput{
		Name: name, Current: name == file.Current, URL: c.URL, APIKeyFile: c.APIKeyFile, Tenant: c.Tenant,
		CAFile: c.CAFile, ClientCert: c.ClientCertFile, ClientKey: c.ClientKeyFile,
	}
	if c.APIKey != "" {
		out.APIKey = maskKey(c.APIKey)
	}
	return out
}

func newContextList(sys *system.System) *cobra.Command {
	var out output.Flag
	cmd := &cobra.Command{Use: "list", Short: "List saved contexts", Args: cobra.NoArgs, Example: "  warifu context list"}
	out.Bind(cmd)
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		contexts, err := client.ReadContexts(sys)
		if err != nil {
			return err
		}
		all := []contextOutput{}
		for _, name := range contexts.Names() {
			all = append(all, contextOutputOf(contexts, name))
		}
		return out.Write(sys.Stdout, all, func(w io.Writer) {
			output.Row(w, "", "NAME", "URL", "KEY", "TENANT")
			for _, c := range all {
				mark := ""
				if c.Current {
					mark = "*"
				}
				output.Row(w, mark, c.Name, output.Plain(c.URL), output.Plain(c.APIKey+c.APIKeyFile), output.OrDash(output.Plain(c.Tenant)))
			}
		})
	}
	return cmd
}

func newContextShow(sys *system.System) *cobra.Command {
	var out output.Flag
	cmd := &cobra.Command{
		Use: "show [NAME]", Short: "Show a context, by default the current one", Args: cobra.MaximumNArgs(1), ValidArgsFunction: completeContext(sys),
		Example: `  warifu context show
  warifu context show prod -o json`,
	}
	out.Bind(cmd)
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if err := out.Validate(); err != nil {
			return err
		}
		c, err := client.ChooseContext(sys, strings.Join(args, ""))
		if err != nil {
			return err
		}
		if c == nil {
			return exit.With(exit.NotFound, errors.New("there is no current context; see 'warifu context add' and 'warifu context use'"))
		}
		contexts, err := client.ReadContexts(sys)
		if err != nil {
			return err
		}
		shown := contextOutputOf(contexts, c.Name)
		return out.Write(sys.Stdout, shown, func(w io.Writer) {
			output.Row(w, "name", shown.Name)
			output.Row(w, "current", output.YesNo(shown.Current))
			output.Row(w, "url", output.Plain(shown.URL))
			output.Row(w, "api key", output.OrDash(output.Plain(shown.APIKey)))
			output.Row(w, "api key file", output.OrDash(output.Plain(shown.APIKeyFile)))
			output.Row(w, "tenant", output.OrDash(output.Plain(shown.Tenant)))
			output.Row(w, "ca file", output.OrDash(output.Plain(shown.CAFile)))
			output.Row(w, "client certificate", output.OrDash(output.Plain(shown.ClientCert)))
		})
	}
	return cmd
}

func completeContext(sys *system.System) cobra.CompletionFunc {
	return func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return client.ContextNames(sys), cobra.ShellCompDirectiveNoFileComp
	}
}

// maskKey returns an API key's ID with the secret masked.
func maskKey(key string) string {
	id, _, ok := tenant.ParseKey(key)
	if !ok {
		return output.MaskedSecret
	}
	return "wf_…_" + id + "_" + output.MaskedSecret
}

// contextNameForm matches names that need no quoting in a shell or in YAML.
var contextNameForm = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$`)
