package e2e

import (
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// Renaming a consumer adds the new name as an alias. Both names then share one set of records.
func TestRenamedConsumerKeepsItsRecordsThroughAliases(t *testing.T) {
	t.Parallel()
	f := newWorkDir(t)
	f.setenv("WARIFU_URL="+f.startDev().url, "WARIFU_API_KEY_FILE="+f.path(teamKeyFile))
	// A duplicate replays the first run's output, so "ran as inventory" shows that the record was found.
	once := func(consumer, want string) {
		t.Helper()
		f.spawn("once", "--consumer", consumer, "--event-id", "e", "--", "sh", "-c", "echo ran as $WARIFU_CONSUMER").Want(t, exit.OK, want, "")
	}
	apply := func(text string, more ...string) clitest.Outcome {
		return f.warifu(append([]string{"apply", "-f", f.write("file.yaml", text), "--reason", "r"}, more...)...)
	}
	once("inventory", "ran as inventory")

	// The old name as an alias of the new one would hide the records.
	apply("consumers: [{name: stock, aliases: [inventory]}]").Want(t, exit.Conflict, "", "nothing was changed")
	f.warifu("consumers", "rename", "inventory", "stock", "--reason", "r").Want(t, exit.OK, "stock", "")
	once("stock", "ran as inventory")
	apply("consumers: [{name: stock}]", "--prune", "--yes").Want(t, exit.Precondition, "", "nothing was changed")

	// The 4 changes update inventory, create mail, and add the aliases depot and post.
	apply("consumers: [{name: inventory, retention: 3d, aliases: [depot]}, {name: mail, aliases: [post]}]").Want(t, exit.OK, "applied 4 changes", "")
	once("depot", "ran as inventory")
	exported := f.warifu("export")
	exported.Want(t, exit.OK, "aliases: [depot, stock]", "")
	apply(exported.Stdout, "--prune").Want(t, exit.OK, "no change", "")

	// Pruning the alias stock needs confirmation. mail declares no list, so it keeps post.
	const pruned = "consumers: [{name: inventory, retention: 3d, aliases: [depot]}, {name: mail}]"
	apply(pruned, "--prune").Want(t, exit.Declined, "", "the alias will be removed")
	apply(pruned, "--prune", "--yes").Want(t, exit.OK, "", "alias: stock -> -")
	f.warifu("consumers", "remove-alias", "post", "--reason", "r", "--yes").Want(t, exit.OK, "post", "")
	f.warifu("consumers", "remove-alias", "stock", "--reason", "r", "--yes").Want(t, exit.NotFound, "", "")
}
