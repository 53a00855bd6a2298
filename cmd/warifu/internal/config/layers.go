package config

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/input"
)

// fileBytesMax is small because parsing a file takes about 100 times its size in memory.
const fileBytesMax = 4 << 20

// value is an unparsed setting.
type value struct {
	node   *yaml.Node
	line   int    // line of the key in the YAML file
	source string // file, variable or flag; empty for a default
}

func textValue(text, source string) value {
	return value{node: &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: text}, source: source}
}

// isSet treats an empty value like a missing one.
func (v value) isSet() bool {
	return v.source != "" && v.node.ShortTag() != "!!null" && (v.node.Kind != yaml.ScalarNode || v.node.Value != "")
}

// layer maps setting keys to their values from one source, such as the file or the flags.
type layer map[string]value

// decode parses each value into c. Its errors say where a value came from.
func (l layer) decode(c *Config) error {
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(l)) {
		v := l[key]
		pair := []*yaml.Node{{Kind: yaml.ScalarNode, Value: key, Line: v.line}, v.node}
		if err := input.Decode(&yaml.Node{Kind: yaml.MappingNode, Content: pair}, c); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", v.source, err))
		}
	}
	return errors.Join(errs...)
}

// readLayers merges the defaults, the file, the environment and the flags, in this order.
func readLayers(sys *system.System, flags *pflag.FlagSet, defaultOf func(Setting) string) (layer, error) {
	merged, fromFlags := layer{}, layer{}
	for _, s := range Settings {
		merged[s.Key] = textValue(defaultOf(s), "")
		if flags.Changed(s.Flag()) {
			fromFlags[s.Key] = textValue(flags.Lookup(s.Flag()).Value.String(), "--"+s.Flag())
		}
	}
	fromEnvironment, err := readEnvironment(sys)
	if err != nil {
		return nil, err
	}
	path := sys.Env("WARIFU_CONFIG")
	if flags.Changed("config") {
		path = flags.Lookup("config").Value.String()
	}
	fromFile, err := readFile(path)
	if err != nil {
		return nil, err
	}
	for _, l := range []layer{fromFile, fromEnvironment, fromFlags} {
		// store and store_file are alternatives, so setting either one clears the other's value
		// from earlier layers.
		switch store, file := l["store"].isSet(), l["store_file"].isSet(); {
		case store && file:
			return nil, errors.New("store and store_file are both set; set only one")
		case store:
			l["store_file"] = textValue("", "")
		case file:
			l["store"] = textValue("", "")
		}
		maps.Copy(merged, l)
	}
	return merged, nil
}

func readFile(path string) (layer, error) {
	values := layer{}
	if path == "" {
		return values, nil
	}
	text, err := input.ReadFile(path, fileBytesMax)
	if err != nil {
		return nil, err
	}
	var nodes map[string]yaml.Node
	root, err := input.Document(text)
	if err == nil {
		err = input.Decode(root, &nodes)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	lines := map[string]int{} // line number by key, except for keys from a YAML merge (<<)
	for pair := range slices.Chunk(root.Content, 2) {
		lines[pair[0].Value] = pair[0].Line
	}
	for written, node := range nodes {
		key := strings.ToLower(written)
		if _, repeated := values[key]; repeated {
			return nil, fmt.Errorf("%s: the key %q is set twice, in different letter case", path, key)
		}
		values[key] = value{node: &node, line: cmp.Or(lines[written], node.Line), source: path}
	}
	return values, nil
}

// otherVariables lists the valid WARIFU_* variables that are not server settings. Client commands
// read them, or `warifu once` sets them.
var otherVariables = []string{
	"WARIFU_URL", "WARIFU_API_KEY", "WARIFU_API_KEY_FILE", "WARIFU_CONFIG", "WARIFU_CONTEXT",
	"WARIFU_CONSUMER", "WARIFU_EVENT_ID", "WARIFU_ATTEMPT", "WARIFU_ATTEMPT_ID", "WARIFU_FENCE",
}

// kubernetesVariable matches the variables that Kubernetes sets for each Service, such as "warifu".
var kubernetesVariable = regexp.MustCompile(`_SERVICE_HOST$|_SERVICE_PORT(_.*)?$|_PORT(_\d+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?)?$`)

func readEnvironment(sys *system.System) (layer, error) {
	values := layer{}
	var errs []error
	for _, entry := range sys.Environ {
		name, text, _ := strings.Cut(entry, "=")
		if !strings.HasPrefix(name, EnvPrefix) || slices.Contains(otherVariables, name) || kubernetesVariable.MatchString(name) {
			continue
		}
		i := slices.IndexFunc(Settings, func(s Setting) bool { return s.Variable() == name })
		if i < 0 {
			errs = append(errs, fmt.Errorf("unknown variable %s; 'warifu config print' lists the valid ones", name))
			continue
		}
		// An environment file with Windows line endings leaves a carriage return.
		values[Settings[i].Key] = textValue(strings.TrimSuffix(text, "\r"), name)
	}
	return values, errors.Join(errs...)
}
