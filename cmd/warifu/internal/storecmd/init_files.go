package storecmd

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

const (
	configFile    = "warifu.yaml"
	storeURLFile  = "store.url"
	pageTokenFile = "page-token.key"
)

const configTemplate = `# 'warifu serve --help' lists every setting.
%s: %q
page_token_key_file: %q
console: true

# Other addresses need tls_cert_file and tls_key_file.
listen: 127.0.0.1:8080
metrics_listen: 127.0.0.1:9090`

// checkServerFiles rejects existing files that would send the servers to another store.
func (i *installer) checkServerFiles() error {
	want := i.config.Target()
	conflict := func(name string) error {
		return exit.With(exit.Conflict, fmt.Errorf("%s exists and does not name %s; pass another --dir", i.path(name), want))
	}
	if url, err := system.ReadSecretFile(i.path(storeURLFile)); err == nil && i.storeFile() == i.path(storeURLFile) {
		if found, err := config.ParseTarget(url); err != nil || found.URL != want.URL {
			return conflict(storeURLFile)
		}
	}
	if _, err := os.Stat(i.path(configFile)); err != nil {
		return nil //nolint:nilerr // writing the file reports any other problem
	}
	found, err := config.LoadFile(i.path(configFile))
	if err != nil {
		return err
	}
	if t := found.Target(); t.URL != want.URL || !t.IsSQL() && system.Absolute(t.Dir) != system.Absolute(want.Dir) {
		return conflict(configFile)
	}
	return nil
}

// storeFile returns the file from which servers read the database URL. A pipe is of no use to them.
func (i *installer) storeFile() string {
	if !i.config.Target().IsSQL() {
		return ""
	}
	if info, err := os.Stat(i.config.StoreFile); err == nil && info.Mode().IsRegular() {
		return system.Absolute(i.config.StoreFile)
	}
	return i.path(storeURLFile)
}

// writeServerFiles writes the configuration last, because it refers to the other files.
func (i *installer) writeServerFiles() error {
	t := i.config.Target()
	files := [][2]string{{pageTokenFile, rand.Text()}}
	text := fmt.Sprintf(configTemplate, "data", system.Absolute(t.Dir), i.path(pageTokenFile))
	if t.IsSQL() {
		text = fmt.Sprintf(configTemplate, "store_file", i.storeFile(), i.path(pageTokenFile))
	}
	if i.storeFile() == i.path(storeURLFile) {
		files = append(files, [2]string{storeURLFile, t.URL})
	}
	for _, file := range append(files, [2]string{configFile, text}) {
		if err := system.WriteSecretFile(i.path(file[0]), file[1]); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("write %s: %w", i.path(file[0]), err)
		}
	}
	return nil
}
