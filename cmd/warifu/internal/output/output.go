// Package output prints the results of commands as tables, JSON or YAML.
package output

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"
	"unicode"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
)

// The values of --output.
const (
	Table = "table"
	JSON  = "json"
	YAML  = "yaml"
)

// Flag is the --output flag, which selects the format of a command's result.
type Flag struct{ Format string }

// Bind adds the flag to cmd.
func (f *Flag) Bind(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&f.Format, "output", "o", Table, "output `format`: table, json or yaml")
	formats := []string{Table, JSON, YAML}
	_ = cmd.RegisterFlagCompletionFunc("output", cobra.FixedCompletions(formats, cobra.ShellCompDirectiveNoFileComp))
}

// Validate returns a usage error for an unknown format.
func (f *Flag) Validate() error {
	switch f.Format {
	case Table, JSON, YAML:
		return nil
	}
	return exit.Usagef("--output must be table, json or yaml, not %q", f.Format)
}

// Write prints v as JSON or YAML. For the table format it runs the callback instead, which must
// write rows with tab-separated columns.
func (f *Flag) Write(w io.Writer, v any, table func(io.Writer)) error {
	switch f.Format {
	case JSON:
		b, err := json.MarshalIndent(v, "", "  ")
		if err != nil {
			return fmt.Errorf("print as JSON: %w", err)
		}
		_, err = fmt.Fprintf(w, "%s\n", b)
		return err
	case YAML:
		return WriteYAML(w, v)
	}
	tw := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	table(tw)
	return tw.Flush()
}

// WriteYAML prints v as YAML with its JSON field names. It encodes v as JSON, decodes that, and
// encodes the result as YAML. Parsing the JSON directly as YAML would fail, because YAML forbids
// some characters that JSON leaves unescaped.
func WriteYAML(w io.Writer, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("print as YAML: %w", err)
	}
	var plain any
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	if err := dec.Decode(&plain); err != nil {
		return fmt.Errorf("print as YAML: %w", err)
	}
	enc := yaml.NewEncoder(w)
	enc.SetIndent(2)
	if err := enc.Encode(withNumbers(plain)); err != nil {
		return fmt.Errorf("print as YAML: %w", err)
	}
	return enc.Close()
}

// withNumbers turns each json.Number into a YAML scalar, so it prints unquoted and unrounded.
func withNumbers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for name, value := range v {
			v[name] = withNumbers(value)
		}
	case []any:
		for i, value := range v {
			v[i] = withNumbers(value)
		}
	case json.Number:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: v.String()}
	}
	return v
}

// ProtoJSON encodes m as the API does.
func ProtoJSON(m proto.Message) (json.RawMessage, error) {
	b, err := protojson.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("print as JSON: %w", err)
	}
	return b, nil
}

// Row prints cells as one tab-separated line. It ignores write errors.
func Row(w io.Writer, cells ...string) {
	_, _ = fmt.Fprintln(w, strings.Join(cells, "\t"))
}

// Plain quotes s if it has unprintable characters, so that untrusted text can
// neither move the cursor nor forge a column.
func Plain(s string) string {
	for _, r := range s {
		if !unicode.IsPrint(r) {
			return strconv.Quote(s)
		}
	}
	return s
}

// Enum returns an enum value without its prefix: STATE_COMPLETED becomes
// COMPLETED.
func Enum(value fmt.Stringer, prefix string) string {
	return strings.TrimPrefix(value.String(), prefix)
}

// Time formats t as RFC 3339 in UTC, or "-" if it is nil.
func Time(t *timestamppb.Timestamp) string {
	if t == nil {
		return "-"
	}
	return t.AsTime().UTC().Format(time.RFC3339)
}

// YesNo formats b as "yes" or "no".
func YesNo(b bool) string {
	if b {
		return "yes"
	}
	return "no"
}

// Number formats n in decimal.
func Number(n int64) string { return strconv.FormatInt(n, 10) }

// OrDash returns s, or "-" if it is empty.
func OrDash(s string) string { return cmp.Or(s, "-") }

// MaskedSecret is printed in place of a secret or its hash.
const MaskedSecret = "********"

// ShellWord quotes s for sh if it needs quoting.
func ShellWord(s string) string {
	if s != "" && strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:@%+=,[]") == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}
