package output

import (
	"bytes"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestYAMLRoundTripsEveryCharacterAndDigit(t *testing.T) {
	t.Parallel()
	var text strings.Builder
	for r := range rune(0x3000) {
		text.WriteRune(r)
	}
	text.WriteString("\ufeff\ufffd\ufffe\uffff\U0001f600\U0010ffff")
	type values struct {
		Text  string
		Words []string
		Large uint64
		Small float64
		Yes   bool
	}
	want := values{text.String(), []string{"", "yes", "1", "null", "~", "- a: b", "1e3"}, 1<<64 - 1, 1e-7, true}
	var out bytes.Buffer
	if err := WriteYAML(&out, want); err != nil {
		t.Fatal(err)
	}
	var got struct {
		Text  string   `yaml:"Text"`
		Words []string `yaml:"Words"`
		Large uint64   `yaml:"Large"`
		Small float64  `yaml:"Small"`
		Yes   bool     `yaml:"Yes"`
	}
	if err := yaml.Unmarshal(out.Bytes(), &got); err != nil || !reflect.DeepEqual(values(got), want) {
		t.Errorf("reading the YAML back: error %v, values %+v; want the values that were written", err, got)
	}
}
