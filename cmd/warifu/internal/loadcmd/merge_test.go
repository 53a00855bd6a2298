package loadcmd

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	loadreport "github.com/warifu/warifu/loadtest/report"
)

// partOf is the sample as one of two processes would have found it.
func partOf(t *testing.T, process int) string {
	t.Helper()
	return saved(t, func(r *loadreport.Report) {
		r.Scenario.Stages, r.Stages, r.Knee = r.Scenario.Stages[:2], r.Stages[:2], nil
		r.Process, r.Processes, r.Thresholds = process, 2, nil
	})
}

func TestLoadtestMerge(t *testing.T) {
	t.Parallel()
	a, b := partOf(t, 0), partOf(t, 1)
	whole := saved(t, func(*loadreport.Report) {})
	dir := t.TempDir()
	for name, tt := range map[string]struct {
		args []string
		code int
		says string
	}{
		"both":      {[]string{a, b}, exit.OK, "All thresholds were met (3)"},
		"the same":  {[]string{a, a}, exit.Usage, "two reports are from process 0; nothing was written"},
		"whole":     {[]string{a, whole}, exit.Usage, "already merged"},
		"no report": {[]string{a, b + "x"}, exit.Usage, "no such file"},
	} {
		out := filepath.Join(dir, name)
		var stdout, stderr bytes.Buffer
		code := execute(newLoadtestMerge, &stdout, &stderr, append([]string{"--out", out}, tt.args...))
		if code != tt.code || !strings.Contains(strings.ToLower(stdout.String()+stderr.String()), strings.ToLower(tt.says)) {
			t.Errorf("%s: exit code %d\n%s%s", name, code, &stdout, &stderr)
		}
		r, err := readReport(out + ".json")
		if (err == nil) != (code == exit.OK) || err == nil && (r.Generator.Processes != 2 || r.Stages[1].Offered() != 4000) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
