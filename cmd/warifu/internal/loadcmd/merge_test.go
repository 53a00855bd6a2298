package loadcmd

import (
	"bytes"
	"path/filepath"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	loadreport "github.com/warifu/warifu/loadtest/report"
)

// savePartialReport writes the sample load test report as that of one of two processes. Its second
// stage offers 2,000 claims a second, and its scenario has 3 thresholds.
func savePartialReport(t *testing.T, process int) string {
	t.Helper()
	return saveSampleReport(t, func(r *loadreport.Report) {
		r.Scenario.Stages, r.Stages, r.Knee = r.Scenario.Stages[:2], r.Stages[:2], nil
		r.Process, r.Processes, r.Thresholds = process, 2, nil
	})
}

func TestMergeCombinesOneReportPerProcessOrWritesNothing(t *testing.T) {
	t.Parallel()
	a, b := savePartialReport(t, 0), savePartialReport(t, 1)
	whole := saveSampleReport(t, func(*loadreport.Report) {})
	dir := t.TempDir()
	for name, tt := range map[string]struct {
		args       []string
		code       int
		wantOutput string
	}{
		"both processes":        {[]string{a, b}, exit.OK, "All thresholds were met (3)"},
		"same process twice":    {[]string{a, a}, exit.Usage, "two reports are from process 0; nothing was written"},
		"report of a whole run": {[]string{a, whole}, exit.Usage, "already merged"},
		"missing file":          {[]string{a, b + "x"}, exit.Usage, "no such file"},
	} {
		out := filepath.Join(dir, name)
		var stdout, stderr bytes.Buffer
		code := execute(newLoadtestMerge, &stdout, &stderr, append([]string{"--out", out}, tt.args...))
		if code != tt.code || !strings.Contains(strings.ToLower(stdout.String()+stderr.String()), strings.ToLower(tt.wantOutput)) {
			t.Errorf("%s: exit code %d, want %d and %q\n%s%s", name, code, tt.code, tt.wantOutput, &stdout, &stderr)
		}
		r, err := readReport(out + ".json")
		if (err == nil) != (code == exit.OK) || err == nil && (r.Generator.Processes != 2 || r.Stages[1].Offered() != 4000) {
			t.Errorf("%s: reading the merged report: %v; want one of 2 processes at twice the rate, only after success", name, err)
		}
	}
}
