package server

import (
	flags "flag"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	adminapi "github.com/warifu/warifu/server/admin"
)

var update = flags.Bool("update", false, "write api/describe/scopes.txt")

// The API reference lists each method's required scope from this file.
func TestScopesAreDescribed(t *testing.T) {
	t.Parallel()
	table := methods()
	maps.Copy(table, adminapi.Methods())
	maps.Copy(table, reportingMethods())
	var lines []string
	for procedure, m := range table {
		if procedure != reflectionProcedureV1 && procedure != reflectionProcedureV1Alpha {
			lines = append(lines, strings.TrimPrefix(procedure, "/")+" "+strings.Join(m.Scope.Names(), ",")+"\n")
		}
	}
	slices.Sort(lines)
	want := strings.Join(lines, "")
	const file = "../api/describe/scopes.txt"
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(file)
	if err != nil || string(got) != want || !strings.Contains(want, warifuv1connect.ClaimServiceClaimProcedure[1:]+" claim\n") {
		t.Errorf("%s differs from the server's required scopes (%v): run 'make docs'", file, err)
	}
}
