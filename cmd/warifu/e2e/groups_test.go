package e2e

import (
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// A binding gives the members of a single sign-on group some scopes in a tenant.
func TestGroupBindingsAreManagedByCommandsAndByApply(t *testing.T) {
	t.Parallel()
	s := newInstallation(t)
	// run runs a command and returns a function that checks its exit code and output.
	run := func(line string) func(code int, stdout, stderr string) {
		got := s.warifu(append(strings.Fields(line), "--reason", "test")...)
		return func(code int, stdout, stderr string) { t.Helper(); got.Want(t, code, stdout, stderr) }
	}
	file := s.write("teams.yaml", `tenants: [{name: team, groups: [{name: "CN=devs,OU=team", scopes: [Read, resolve]}, {name: "007", scopes: [read]}]}]`)
	// A key can bind a sign-on group only to scopes that it has. Bindings outlive that key.
	run("apply -f "+file)(exit.Denied, "", "only scopes that you have")
	run("keys create --scope admin:platform,admin:tenant,read,resolve --out "+s.path("operator.key"))(exit.OK, "written to", "")
	s.setenv("WARIFU_API_KEY=", "WARIFU_API_KEY_FILE="+s.path("operator.key"))
	// The 3 changes create the tenant and its 2 bindings.
	run("apply -f "+file)(exit.OK, "applied 3 changes", "+ group team/CN=devs,OU=team")
	run("keys rotate --overlap 0s --yes --out "+s.path("operator.key"))(exit.OK, "written to", "")
	run("apply -f "+file)(exit.OK, "no change", "")

	// Bindings that commands change appear in the export, and apply --prune removes the extra one.
	run("groups bind extra --tenant team --scope read")(exit.OK, "extra", "")
	run("groups bind 007 --tenant team --scope read,admin:tenant --yes")(exit.OK, "read,admin:tenant", "")
	run("groups bind extra --tenant team --scope admin:platform")(exit.Usage, "", "--scope")
	s.export()
	s.warifu("export").Want(t, exit.OK, "name: extra", "")
	run("apply --dry-run -f "+file)(exit.OK, "would apply 1 change", "pass --prune")
	run("apply --prune -f "+file)(exit.Declined, "", "- group team/extra")
	// The 2 changes reset the scopes of 007 and remove extra.
	run("apply --prune --yes -f "+file)(exit.OK, "applied 2 changes", "")

	run("groups unbind extra --tenant team --yes")(exit.NotFound, "", "not bound")
	run("groups unbind 007 --tenant team --yes")(exit.OK, "unbound: 007", "")
	got := s.warifu("groups", "list", "--tenant", "team")
	if got.Want(t, exit.OK, "read,resolve", ""); strings.Count(got.Stdout, "\n") != 2 {
		t.Errorf("groups list:\n%s\nwant a header and one binding", got.Stdout)
	}
}
