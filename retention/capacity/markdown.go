package capacity

import (
	"fmt"
	"io"
	"strconv"
	"strings"

	"github.com/warifu/warifu/internal/format"
)

// Markdown writes the plan's summary, warnings and calculations.
func (p *Plan) Markdown(w io.Writer) error {
	var b strings.Builder
	fmt.Fprintf(&b, "# Capacity for %s claims/s at peak\n\n", Amount(p.Demand.Peak, ""))
	fmt.Fprintf(&b, "Store: %s. Measured: %s.\n\n", p.Demand.Store, p.From.About)
	b.WriteString("| resource | requirement |\n|---|---|\n")
	for _, line := range p.Summary() {
		fmt.Fprintf(&b, "| %s | %s |\n", line[0], line[1])
	}
	if len(p.Warnings) > 0 {
		b.WriteString("\n## Warnings\n\n")
		for _, text := range p.Warnings {
			fmt.Fprintf(&b, "- %s\n", cell(text))
		}
	}
	for _, s := range p.Sections {
		fmt.Fprintf(&b, "\n## %s\n\n| figure | value | basis | calculation |\n|---|---:|---|---|\n", s.Name)
		for _, f := range s.Figures {
			fmt.Fprintf(&b, "| %s | %s | %s | %s |\n", f.Name, Amount(f.Value, string(f.Unit)), f.Basis, cell(f.Explained()))
		}
	}
	fmt.Fprintf(&b, "\n%s\n", Legend)
	_, err := io.WriteString(w, b.String())
	return err
}

// Legend explains the "basis" column, which says where each figure of a plan comes from.
const Legend = "Basis: *measured* comes from the load test, *given* from your input, " +
	"*published* from vendor or Warifu documentation, and *rule* from a rule of thumb or a default. *extrapolated* is " +
	"beyond the measured range, or was measured on another store."

func cell(text string) string {
	return strings.NewReplacer("|", "\\|", "\n", " ").Replace(text)
}

// Explained returns the figure's calculation and source.
func (f *Figure) Explained() string {
	if f.Source == "" {
		return f.Why
	}
	return f.Why + " [" + f.Source + "]"
}

// Summary returns the required resources as pairs of name and amount.
func (p *Plan) Summary() [][2]string {
	servers := "unknown; see the warnings"
	if p.Replicas > 0 {
		servers = fmt.Sprintf("%d × %s vCPU, %s of memory each", p.Replicas, Amount(p.VCPUsPerReplica, ""), Amount(p.MemoryPerServer, "B"))
	}
	lines := [][2]string{
		{"servers", servers},
		{"store disk", Amount(p.Disk, "B") + " for all copies"},
		{"filter", Amount(p.FilterBytes, "B") + " per server"},
		{"sweep", Amount(p.SweepPerSecond, "") + " rows/s"},
	}
	if p.IOPS > 0 {
		lines = append(lines, [2]string{"IOPS", Amount(p.IOPS, "") + p.iopsNote()})
	}
	if p.Connections > 0 {
		lines = append(lines, [2]string{"database connections", strconv.Itoa(p.Connections)})
	}
	if c := p.Cluster; c != nil {
		lines = append(lines, [2]string{"database", fmt.Sprintf("%s × %d vCPU, in total %s of memory and at most %s of storage",
			format.Plural(c.Nodes, "node", "nodes"), c.VCPUsPerNode, Amount(c.Memory, "B"), Amount(c.Storage, "B"))})
	}
	return lines
}

func (p *Plan) iopsNote() string {
	if p.Cluster != nil {
		return ", as recommended by Cockroach Labs"
	}
	return " disk syncs per second at most, plus compaction I/O"
}
