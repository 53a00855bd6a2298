package e2e

import (
	"slices"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

func TestCommandsRefuseARemoteStoreWithoutAnSSLMode(t *testing.T) {
	t.Parallel()
	// The pool rejects this pool_max_conns, so a command that missed the check would not connect either.
	const url = "postgres://warifu@db.invalid/warifu?pool_max_conns=many"
	f := newWorkDir(t)
	file := f.write("store.url", url)
	for _, command := range [][]string{
		{"serve"}, {"dev"}, {"init"}, {"doctor"}, {"conformance"}, {"config", "print", "--effective"},
		{"migrate", "up"}, {"migrate", "status"}, {"migrate", "print"}, {"keys", "bootstrap", "--reason", "a test"},
	} {
		for _, flags := range [][]string{{"--store", url}, {"--store-file", file}} {
			f.warifu(slices.Concat(command, flags)...).Want(t, exit.Usage, "", "add sslmode=verify-full")
		}
	}
	f.warifu("store", "copy", "--from", "pebble:data", "--to", url).Want(t, exit.Usage, "", "add sslmode=verify-full")
	f.warifu("store", "copy", "--from-file", file, "--to", "pebble:data").Want(t, exit.Usage, "", "add sslmode=verify-full")
}
