//go:build !race

package e2e

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	openapi "github.com/warifu/warifu/api"
	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/config"
	"github.com/warifu/warifu/server/fault"
)

// Each test generates a page from the source, and compares it with the one in docs/reference.

func TestReferenceListsEverySettingWithItsDefaults(t *testing.T) {
	t.Parallel()
	text := "# Settings\n\n" + generatedNotice + "These settings configure `warifu serve` and `warifu dev`. Flags override environment variables, which\n" +
		"override the YAML file. An unknown name is an error. Only the file can define `tenants`; see [`warifu serve`](cli/serve.md).\n" +
		"[Input formats](input.md) lists the forms that each type accepts.\n"
	value := func(s string) string {
		if s == "" {
			return ""
		}
		return "`" + s + "`"
	}
	for _, g := range config.Groups {
		text += "\n## " + g.Title + "\n\n| Setting | Variable, flag | Type | `serve` default | `dev` default | Description |\n|---|---|---|---|---|---|\n"
		for _, s := range g.Settings {
			text += fmt.Sprintf("| `%s` | `%s`, `--%s` | %s | %s | %s | %s |\n", s.Key, s.Variable(), s.Flag(), s.Type(), value(s.Serve), value(s.Dev), escapeTableCell(s.Help))
		}
	}
	checkGeneratedPages(t, map[string]string{"config.md": text})
}

func TestReferenceDescribesEveryErrorReason(t *testing.T) {
	t.Parallel()
	var described struct {
		Components struct {
			Schemas map[string]struct{ Description string }
		}
	}
	if err := json.Unmarshal(openapi.OpenAPI, &described); err != nil {
		t.Fatal(err)
	}
	meanings := map[string]string{}
	for line := range strings.SplitSeq(described.Components.Schemas["warifu.v1.Reason"].Description, "\n") {
		if name, meaning, found := strings.Cut(line, ": "); found {
			meanings[name] = meaning
		}
	}
	text := "# Errors\n\n" + generatedNotice + "An error means that the server returned no decision. The error's first detail is an\n" +
		"[ErrorInfo](rpc/claim-service.md#errorinfo) with one of these reasons.\n\n" +
		"*Not applied* guarantees that the call changed nothing. Without it the outcome is unknown: resend the request with the\n" +
		"same attempt ID to find out. The table shows the usual value. OVERLOADED, STORE_FULL and CLOCK_SUSPECT can also follow\n" +
		"a write with an unknown outcome, so always read the field.\n\n" +
		"| Reason | Code | Not applied | Retry after | Description |\n|---|---|---|---|---|\n"
	for _, number := range errorReasons() {
		f, name := fault.New(number, ""), number.String()
		if meanings[name] == "" {
			t.Errorf("the OpenAPI document does not describe %s", name)
		}
		after, applied := "", ""
		if f.RetryAfter() > 0 {
			after = f.RetryAfter().String()
		}
		if f.NotApplied() {
			applied = "yes"
		}
		text += fmt.Sprintf("| `%s` | `%s` | %s | %s | %s |\n", strings.TrimPrefix(name, "REASON_"), f.Code(), applied, after, escapeTableCell(meanings[name]))
	}
	checkGeneratedPages(t, map[string]string{"errors.md": text})
}

// errorReasons returns every reason except UNSPECIFIED.
func errorReasons() (all []warifuv1.Reason) {
	for number := range warifuv1.Reason_name {
		if number != 0 {
			all = append(all, warifuv1.Reason(number))
		}
	}
	slices.Sort(all)
	return all
}
