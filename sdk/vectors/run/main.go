// Command run feeds the test vectors in a directory to the Go SDK's digest package, along with
// extra documents from standard input. It prints each result as one JSON line. An SDK in another
// language must produce the same bytes.
//
//	go run ./sdk/vectors/run sdk/vectors < documents.json
package main

import (
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/warifu/warifu/sdk/go/digest"
)

type selection struct {
	Include  []string `json:"include"`
	Optional []string `json:"optional"`
	Exclude  []string `json:"exclude"`
}

type document struct {
	selection
	Name  string  `json:"name"`
	Input string  `json:"input"`
	Bytes *string `json:"input_base64"` // overrides Input if present, even when empty
}

type scheme struct {
	selection
	Name    string `json:"name"`
	Schema  string `json:"schema"`
	Version int    `json:"version"`
}

// file is the union of the vector file formats. It omits expected values, which each SDK's tests
// check.
type file struct {
	Cases     []json.RawMessage `json:"cases"`
	Documents []document        `json:"documents"`
	Schemes   []scheme          `json:"schemes"`
	Raw       []document        `json:"raw"`
}

type line map[string]any

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: run DIRECTORY < DOCUMENTS")
	}
	if err := run(os.DirFS(os.Args[1]), os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(dir fs.FS, more io.Reader, out io.Writer) error {
	var lines []line
	for name, runCase := range map[string]func(json.RawMessage) (line, error){
		"digest.json": documentCase, "numbers.json": numberCase, "keys.json": keyCase, "messages.json": nil,
	} {
		text, err := fs.ReadFile(dir, name)
		if err != nil {
			return err
		}
		results, err := runFile(name, text, runCase)
		if err != nil {
			return err
		}
		lines = append(lines, results...)
	}
	text, err := io.ReadAll(more)
	if err != nil {
		return err
	}
	results, err := runFile("more", text, documentCase)
	if err != nil {
		return err
	}
	return write(out, append(lines, results...))
}

func runFile(name string, text []byte, runCase func(json.RawMessage) (line, error)) ([]line, error) {
	var f file
	if err := json.Unmarshal(text, &f); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	var lines []line
	add := func(list string, l line) {
		l["file"], l["list"] = name, list
		lines = append(lines, l)
	}
	for _, c := range f.Cases {
		l, err := runCase(c)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
		add("cases", l)
	}
	for i := range f.Documents {
		add("documents", runDocument(&f.Documents[i]))
	}
	for i := range f.Schemes {
		add("schemes", runScheme(&f.Schemes[i]))
	}
	for i := range f.Raw {
		d := digest.Raw(f.Raw[i].content())
		add("raw", line{"name": f.Raw[i].Name, "scheme": d.Scheme, "sha256": hex.EncodeToString(d.Value)})
	}
	return lines, nil
}

func (d *document) content() []byte {
	if d.Bytes == nil {
		return []byte(d.Input)
	}
	content, err := base64.StdEncoding.DecodeString(*d.Bytes)
	if err != nil {
		log.Fatal(err)
	}
	return content
}

func (s *selection) scheme(schema string, version int) (*digest.Scheme, error) {
	return digest.New(digest.Config{Schema: schema, Version: version, Include: s.Include, Optional: s.Optional, Exclude: s.Exclude})
}

func documentCase(text json.RawMessage) (line, error) {
	var d document
	err := json.Unmarshal(text, &d)
	return runDocument(&d), err
}

func runDocument(d *document) line {
	l := line{"name": d.Name}
	s, err := d.scheme("test", 1)
	if err != nil {
		return l.withError(err)
	}
	canonical, err := s.Canonical(d.content())
	if err != nil {
		return l.withError(err)
	}
	sum, err := s.JSON(d.content())
	if err != nil {
		return l.withError(err)
	}
	l["canonical"], l["scheme"], l["sha256"] = string(canonical), sum.Scheme, hex.EncodeToString(sum.Value)
	return l
}

func runScheme(c *scheme) line {
	l := line{"name": c.Name}
	s, err := c.scheme(c.Schema, c.Version)
	if err != nil {
		return l.withError(err)
	}
	l["scheme"] = s.String()
	return l
}

func (l line) withError(err error) line {
	l["message"] = err.Error()
	if e, ok := errors.AsType[*digest.Error](err); ok {
		l["error"], l["pointer"], l["offset"] = string(e.Kind), e.Pointer, e.Offset
	}
	return l
}

func numberCase(text json.RawMessage) (line, error) {
	var c struct {
		Bits string `json:"ieee754"`
	}
	if err := json.Unmarshal(text, &c); err != nil {
		return nil, err
	}
	bits, err := strconv.ParseUint(c.Bits, 16, 64)
	if err != nil {
		return nil, err
	}
	l, f := line{"name": c.Bits}, math.Float64frombits(bits)
	if math.IsNaN(f) || math.IsInf(f, 0) {
		_, err := digest.Value("test", 1, f)
		if e, ok := errors.AsType[*digest.Error](err); ok {
			l["error"] = string(e.Kind) // the message is specific to Go, so it is omitted
		}
		return l, nil
	}
	// Test the shortest and the exact decimal form. A double has at most 767 significant digits.
	for name, digits := range map[string]int{"few": -1, "all": 766} {
		l[name] = runDocument(&document{Input: strconv.FormatFloat(f, 'e', digits, 64)})
	}
	return l, nil
}

func keyCase(text json.RawMessage) (line, error) {
	var c struct {
		Parts []string `json:"parts"`
	}
	err := json.Unmarshal(text, &c)
	return line{"name": strings.Join(c.Parts, " "), "key": digest.Key(c.Parts...)}, err
}

// write prints the lines as canonical JSON, sorted bytewise.
func write(out io.Writer, lines []line) error {
	texts := make([]string, 0, len(lines))
	for _, l := range lines {
		text, err := json.Marshal(l)
		if err != nil {
			return err
		}
		if text, err = digest.Canonical(text); err != nil {
			return err
		}
		texts = append(texts, string(text))
	}
	slices.Sort(texts)
	_, err := io.WriteString(out, strings.Join(texts, "\n")+"\n")
	return err
}
