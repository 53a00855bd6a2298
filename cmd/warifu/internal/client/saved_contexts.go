package client

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

// Context is a server's URL and credentials, saved under a name.
type Context struct {
	Name       string `yaml:"-"`
	URL        string `yaml:"url"`
	APIKey     string `yaml:"api_key,omitempty"`
	APIKeyFile string `yaml:"api_key_file,omitempty"` // used if APIKey is empty
	Tenant     string `yaml:"tenant,omitempty"`
	CAFile     string `yaml:"ca_file,omitempty"`
	// ClientCertFile and ClientKeyFile configure mutual TLS.
	ClientCertFile string `yaml:"client_cert_file,omitempty"`
	ClientKeyFile  string `yaml:"client_key_file,omitempty"`
}

func (c *Context) hasKey() bool { return c.APIKey != "" || c.APIKeyFile != "" }

// keyFor returns the context's API key. It fails unless the given URL is the context's, so that the
// key is never sent to another server.
func (c *Context) keyFor(server string) (string, error) {
	if server != c.URL {
		return "", exit.With(exit.Denied, fmt.Errorf(
			"no API key for %s: the key of context %q is sent only to %s; pass --api-key-file", server, c.Name, c.URL))
	}
	if c.APIKey != "" {
		return c.APIKey, nil
	}
	return ReadKey(c.APIKeyFile)
}

// ContextFile is the file that holds all contexts.
type ContextFile struct {
	Path     string             `yaml:"-"`
	Current  string             `yaml:"current,omitempty"`
	Contexts map[string]Context `yaml:"contexts"`
}

const contextFileBytesMax = 1 << 20

// contextPath returns $XDG_CONFIG_HOME/warifu/contexts.yaml, by default under ~/.config.
func contextPath(sys *system.System) (string, error) {
	dir := sys.Env("XDG_CONFIG_HOME")
	if !filepath.IsAbs(dir) { // the XDG specification says to ignore relative paths
		home := sys.Env("HOME")
		if home == "" {
			return "", exit.Usagef("cannot locate the contexts file: neither XDG_CONFIG_HOME nor HOME is set")
		}
		dir = filepath.Join(home, ".config")
	}
	return filepath.Join(dir, "warifu", "contexts.yaml"), nil
}

// ReadContexts reads the context file. A missing file has no contexts.
func ReadContexts(sys *system.System) (*ContextFile, error) {
	path, err := contextPath(sys)
	if err != nil {
		return nil, err
	}
	file := &ContextFile{Path: path, Contexts: map[string]Context{}}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return file, nil
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("contexts: %w", err))
	}
	defer f.Close() //nolint:errcheck // read-only file
	info, err := f.Stat()
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("contexts: %w", err))
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return nil, exit.Usagef("contexts: other users can read or change %s (mode %04o); run chmod 600 on it, and rotate its keys if they may have been read", path, mode)
	}
	text, err := input.Read(f, contextFileBytesMax)
	if err == nil {
		err = input.YAML(text, file)
	}
	if err != nil {
		return nil, exit.With(exit.Usage, fmt.Errorf("contexts: %s: %w", path, err))
	}
	if file.Contexts == nil { // "contexts:" without entries decodes as nil
		file.Contexts = map[string]Context{}
	}
	for name, c := range file.Contexts {
		c.Name = name
		file.Contexts[name] = c
	}
	return file, nil
}

// Write replaces the file atomically.
func (cf *ContextFile) Write() error {
	var text bytes.Buffer
	enc := yaml.NewEncoder(&text)
	enc.SetIndent(2)
	if err := errors.Join(enc.Encode(cf), enc.Close()); err != nil {
		return fmt.Errorf("save the contexts: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(cf.Path), 0o700); err != nil {
		return fmt.Errorf("save the contexts: %w", err)
	}
	f, err := os.CreateTemp(filepath.Dir(cf.Path), ".new-*") // created with mode 0600
	if err != nil {
		return fmt.Errorf("save the contexts: %w", err)
	}
	_, err = f.Write(text.Bytes())
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), cf.Path)
	}
	if err != nil {
		return fmt.Errorf("save the contexts: %w", errors.Join(err, os.Remove(f.Name())))
	}
	return nil
}

// Get returns the named context, or an error with exit.NotFound.
func (cf *ContextFile) Get(name string) (*Context, error) {
	c, ok := cf.Contexts[name]
	if !ok {
		return nil, exit.With(exit.NotFound, fmt.Errorf("context %q not found; see 'warifu context list'", name))
	}
	return &c, nil
}

// Names returns the names of the contexts, sorted.
func (cf *ContextFile) Names() []string { return slices.Sorted(maps.Keys(cf.Contexts)) }

// ChooseContext returns the context named by the --context flag, or else by WARIFU_CONTEXT, or else
// the file's current context. It returns nil if there is none.
func ChooseContext(sys *system.System, flag string) (*Context, error) {
	name := cmp.Or(flag, sys.Env("WARIFU_CONTEXT"))
	if name == "" && sys.Env("HOME") == "" && sys.Env("XDG_CONFIG_HOME") == "" {
		return nil, nil
	}
	file, err := ReadContexts(sys)
	if err != nil {
		return nil, err
	}
	name = cmp.Or(name, file.Current)
	if name == "" {
		return nil, nil
	}
	return file.Get(name)
}

// ContextNames returns the names for shell completion, or none on an error.
func ContextNames(sys *system.System) []string {
	file, err := ReadContexts(sys)
	if err != nil {
		return nil
	}
	return file.Names()
}
