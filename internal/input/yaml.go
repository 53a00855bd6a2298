package input

import (
	"bytes"
	"errors"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"
)

// YAML decodes a file with one YAML document into the given struct pointer. See Decode for the
// rules. An empty file leaves the struct unchanged.
func YAML(data []byte, out any) error {
	node, err := Document(data)
	if err != nil {
		return err
	}
	return Decode(node, out)
}

// Document parses a file and returns its only document, or a null node if it has none.
func Document(data []byte) (*yaml.Node, error) {
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	root := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	for dec := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var doc yaml.Node
		switch err := dec.Decode(&doc); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, syntaxError(text, err)
		case isNull(doc.Content[0]): // a leading or trailing "---"
		case !isNull(root):
			return nil, errorf(ErrDocuments, `a second YAML document starts here; remove the "---" and merge the two`).at(doc.Line, "")
		default:
			root = doc.Content[0]
		}
	}
}

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

var (
	tabIndent = regexp.MustCompile(`^[ -]*\t[ \t]*[^#\s]`)
	// structuralNoBreak matches a no-break space in the indentation or after a key.
	structuralNoBreak = regexp.MustCompile(`^[ -]*(\w+ *:? *)?[` + noBreakSpaces + `]`)
)

const noBreakMessage = "a no-break space stands where YAML needs a normal space; retype the spaces on this line"

// syntaxError points out tabs and no-break spaces, which are invisible in an editor.
// The YAML parser never names the character, and often reports an earlier line.
func syntaxError(text []byte, err error) error {
	parser := errorf(ErrSyntax, "%s", strings.TrimPrefix(err.Error(), "yaml: "))
	number := 0
	for line := range bytes.Lines(text) {
		number++
		switch {
		case tabIndent.Match(line):
			return errors.Join(errorf(ErrWhitespace, "the line is indented with a tab; YAML allows only spaces").at(number, ""), parser)
		case structuralNoBreak.Match(line):
			return errors.Join(errorf(ErrWhitespace, noBreakMessage).at(number, ""), parser)
		}
	}
	return parser
}

// strayNoBreak reports whether the parser read a no-break space as part of n's value. If isText is
// true, only leading and trailing ones count.
func strayNoBreak(n *yaml.Node, isText bool) bool {
	if n.Kind == yaml.MappingNode && len(n.Content) > 0 {
		return strayNoBreak(n.Content[0], false) // a no-break space after a list hyphen becomes part of a key
	}
	if n.Kind != yaml.ScalarNode || n.Style != 0 {
		return false
	}
	if isText {
		return strings.Trim(n.Value, noBreakSpaces) != n.Value
	}
	return strings.ContainsAny(n.Value, noBreakSpaces)
}
