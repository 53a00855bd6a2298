package delivery

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Step is the state machine of one message's delivery. A trace is a recorded sequence of its steps.

var rewrite = flag.Bool("rewrite", false, "replace the expected effects in sdk/vectors/consumer")

const vectorsDir = "../../testdata/vectors/consumer"

// transition is a step without its details.
type transition struct {
	from  Phase
	input InputKind
	to    Phase
}

func traceFiles(t *testing.T) []string {
	t.Helper()
	files, err := filepath.Glob(vectorsDir + "/delivery-*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no traces: %v", err)
	}
	return files
}

// runTraces returns the file's lines with the effects that the machine gives.
func runTraces(lines []string, visit func(transition)) (results []string) {
	var policy Policy
	var w simulation
	apply := func(text string) string {
		from, in := w.state.Phase, parseInput(text)
		effects := w.apply(Step, &policy, &in)
		visit(transition{from, in.Kind, w.state.Phase})
		return describe(&w.state, &effects)
	}
	for _, line := range lines {
		input, _, _ := strings.Cut(line, "->")
		switch words := strings.Fields(input); {
		case line == "", words[0] == "#", words[0] == "row:":
		case words[0] == "trace:":
			policy, w = defaultPolicy(), simulation{now: epoch}
		case words[0] == "policy:":
			setFields(&policy, words[1:])
		case words[0] == "message:":
			setFields(&w.state.Message, words[1:])
		case words[0] == "ready": // short for the three inputs that lead up to the first claim
			apply("arrived")
			apply("identified " + wordIf("copyable", w.state.Origin != DeadLetters) + " " + strings.Join(words[1:], " "))
			line = fmt.Sprintf("%-40s -> %s", strings.TrimSpace(input), apply("elapsed"))
		default:
			line = fmt.Sprintf("%-40s -> %s", strings.TrimSpace(input), apply(input))
		}
		results = append(results, line)
	}
	return results
}

func readLines(t *testing.T, path string) []string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Split(string(data), "\n")
}

func writeLines(t *testing.T, path string, lines []string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")), 0o600); err != nil {
		t.Fatal(err)
	}
}

// Each line of a trace is "input -> expected phase and effects". Every SDK runs the same traces.
func TestStepGivesTheEffectsInTheSharedTraces(t *testing.T) {
	for _, path := range traceFiles(t) {
		want := readLines(t, path)
		got := runTraces(want, func(transition) {})
		if *rewrite {
			writeLines(t, path, got)
			continue
		}
		for i := range want {
			if got[i] != want[i] {
				t.Errorf("%s:%d\n got: %s\nwant: %s", filepath.Base(path), i+1, got[i], want[i])
			}
		}
	}
}

// The state diagram of the consumer loop in ARCHITECTURE.md must agree with the traces.
func TestDiagramHasEveryPhaseAndOnlyRealTransitions(t *testing.T) {
	name := func(p Phase) string { return strings.ReplaceAll(phaseNames[p], "-", "") }
	traced := map[string]bool{"[*] --> new": true, "done --> [*]": true}
	for _, path := range traceFiles(t) {
		runTraces(readLines(t, path), func(step transition) { traced[name(step.from)+" --> "+name(step.to)] = true })
	}
	page := strings.ToLower(strings.Join(readLines(t, "../../testdata/architecture"), "\n"))
	_, diagram, _ := strings.Cut(page, "## the consumer loop")
	for line := range strings.Lines(diagram) {
		if arrow, _, _ := strings.Cut(strings.TrimSpace(line), ":"); strings.Contains(arrow, "-->") && !traced[arrow] {
			t.Errorf("no trace has %s", arrow)
		}
	}
	for phase := range Done + 1 {
		if !strings.Contains(diagram, " "+name(phase)+" --> ") {
			t.Errorf("the diagram lacks %s", name(phase))
		}
	}
}

func TestIllegalInputPanics(t *testing.T) {
	for name, inputs := range map[string][]InputKind{
		"the zero input":          {0},
		"another effect's result": {Arrived, Confirmed},
		"an input after the end":  {Arrived, Skipped, Elapsed},
		"a second arrival":        {Arrived, Arrived},
	} {
		t.Run(name, func(t *testing.T) {
			policy, last := defaultPolicy(), len(inputs)-1
			var state State
			for _, kind := range inputs[:last] {
				state, _ = Step(&policy, &state, &Input{Kind: kind})
			}
			defer func() {
				if recover() == nil {
					t.Error("Step accepted the input")
				}
			}()
			Step(&policy, &state, &Input{Kind: inputs[last]})
		})
	}
}
