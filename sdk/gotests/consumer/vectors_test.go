package consumer_test

import (
	"bytes"
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const vectorsDir = "../../vectors/consumer"

// workerVectors are the cases that all SDKs share. Row names the row of the reference that a case
// covers, and Adapter is a warning that the broker's adapter reports.
type workerVectors struct {
	Format  int
	Startup []struct {
		Row, Adapter   string
		BrokerWindowMs int `json:"broker_window_ms"`
		ParkDelayMs    int `json:"park_delay_ms"`
		Warnings       []string
	}
	Undeclared []struct {
		Adapter        string
		BrokerWindowMs int `json:"broker_window_ms"`
		KeptHours      int `json:"kept_hours"`
		Warnings       []string
	}
	Logs []struct {
		Row, Fault, Line string
		TypeScriptLine   string `json:"typescript_line"`
	}
}

func readFile(t *testing.T, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

func readWorkerVectors(t *testing.T) (v workerVectors) {
	t.Helper()
	decoder := json.NewDecoder(bytes.NewReader(readFile(t, vectorsDir+"/worker.json")))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&v); err != nil || v.Format != 1 {
		t.Fatalf("vectors have format %d and error %v, want format 1", v.Format, err)
	}
	return v
}

func TestStartupWarningsMatchTheSharedVectors(t *testing.T) {
	runLoopTest(t, func(r *loopTest) {
		r.server.Consumer("orders", warifutest.Policy{Window: time.Minute, Retention: time.Hour})
		for _, c := range readWorkerVectors(r.T).Startup {
			r.broker.settings = consumer.Settings{Window: time.Duration(c.BrokerWindowMs) * time.Millisecond}
			if c.Adapter != "" {
				r.broker.settings.Warnings = []consumer.Warning{{Code: c.Adapter}}
			}
			r.cfg.ParkDelay = time.Duration(c.ParkDelayMs) * time.Millisecond
			loop, err := consumer.New(r.cfg)
			if err != nil {
				r.Fatal(err)
			}
			warnings, err := loop.Check(r.Context())
			if err != nil || !slices.EqualFunc(warnings, c.Warnings, func(w consumer.Warning, code string) bool { return w.Code == code }) {
				r.Errorf("case %+v: Check = %v, %v; want its warning codes", c, warnings, err)
			}
		}
	})
}

func TestUndeclaredConsumerKeepsRecordsForTheBrokersWindow(t *testing.T) {
	for i, c := range readWorkerVectors(t).Undeclared {
		t.Run(strconv.Itoa(i), func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				r.broker.settings = consumer.Settings{Window: time.Duration(c.BrokerWindowMs) * time.Millisecond}
				if c.Adapter != "" {
					r.broker.settings.Warnings = []consumer.Warning{{Code: c.Adapter}}
				}
				r.send("a")
				r.start()
				elapse(time.Second)
				record := r.server.Lookup("orders", "a")
				if kept := record.ExpiresAt.Sub(record.ClaimedAt); kept != time.Duration(c.KeptHours)*time.Hour {
					r.Errorf("case %+v: the record is kept for %s", c, kept)
				}
				if got := r.countLogLines("unsafe consumer setting"); got != len(c.Warnings) || r.countLogLines(c.Warnings...) == 0 && got > 0 {
					r.Errorf("case %+v: %d warnings, want its codes", c, got)
				}
			})
		})
	}
}

func TestEachFaultLogsTheLineInTheSharedVectors(t *testing.T) {
	const slow = 40 * time.Second
	slowHandler := func(context.Context, *consumer.Message) error { time.Sleep(slow); return nil }
	for _, c := range readWorkerVectors(t).Logs {
		t.Run(c.Fault, func(t *testing.T) {
			runLoopTest(t, func(r *loopTest) {
				m := consumer.Message{ID: "a"}
				switch c.Fault {
				case "slow handler":
					r.beforeEffect = slowHandler
				case "slow handler with a timeout":
					r.beforeEffect, r.cfg.HandlerTimeout = slowHandler, time.Second
				case "copy in the source":
					m.Headers = map[string]string{consumer.HeaderIdentity: "id=b"}
				case "slow order key":
					r.cfg.OrderKey = func(*consumer.Message) string { time.Sleep(slow); return "" }
				case "failing skip":
					r.cfg.Skip = func(*consumer.Message) bool { panic("bug") }
				default:
					r.Fatal("unknown fault")
				}
				r.broker.source <- m
				r.start()
				elapse(time.Minute)
				if r.countLogLines(c.Line) == 0 {
					r.Errorf("no line has %q", c.Line)
				}
			})
		})
	}
}

// Each table row of docs/reference/consumer-loop.md needs a vector that names it, and vice versa.
func TestEveryRowOfTheReferenceHasAVector(t *testing.T) {
	t.Parallel()
	var covered, rows []string
	v := readWorkerVectors(t)
	for _, c := range v.Startup {
		covered = append(covered, c.Row)
	}
	for _, c := range v.Logs {
		covered = append(covered, c.Row)
	}
	traces, _ := filepath.Glob(vectorsDir + "/*.txt") // the pattern is valid
	for _, path := range traces {
		for line := range strings.SplitSeq(string(readFile(t, path)), "\n") {
			if row, ok := strings.CutPrefix(line, "row: "); ok {
				covered = append(covered, row)
			}
		}
	}
	lines := strings.Split(string(readFile(t, "../../../docs/reference/consumer-loop.md")), "\n")
	for i, line := range lines {
		if strings.HasPrefix(line, "| ") && !strings.HasPrefix(lines[i+1], "|-") {
			row, _, _ := strings.Cut(line[2:], " | ")
			rows = append(rows, row)
		}
	}
	for _, row := range rows {
		if !slices.Contains(covered, row) {
			t.Errorf("no vector has the row %q", row)
		}
	}
	for _, row := range covered {
		if row != "" && !slices.Contains(rows, row) {
			t.Errorf("the reference has no row %q", row)
		}
	}
}
