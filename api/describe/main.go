// Command describe is a protoc plugin that generates api/openapi.json and the reference pages in
// docs/reference/rpc. `make gen` runs it.
package main

import (
	_ "embed"
	"fmt"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/types/pluginpb"
)

// scopeText lists the API key scope of each method, which the proto files do not specify. A test in
// package server checks it against the server's method table.
//
//go:embed scopes.txt
var scopeText string

func main() {
	protogen.Options{}.Run(func(plugin *protogen.Plugin) error {
		plugin.SupportedFeatures = uint64(pluginpb.CodeGeneratorResponse_FEATURE_PROTO3_OPTIONAL)
		a, err := read(plugin)
		if err != nil {
			return err
		}
		text, err := a.openAPI()
		if err != nil {
			return err
		}
		put := func(name string, text []byte) error {
			_, err := plugin.NewGeneratedFile(name, "").Write(text)
			return err
		}
		if err := put("api/openapi.json", text); err != nil {
			return err
		}
		for name, page := range a.pages() {
			if err := put("docs/reference/rpc/"+name, []byte(page)); err != nil {
				return err
			}
		}
		return nil
	})
}

// api holds the services and the types that they use.
type api struct {
	services []*protogen.Service
	scopes   map[string]string // keyed by procedure, without the leading slash
	types    []*namedType      // in order of first use
	byName   map[string]*namedType
}

// namedType is a message or an enum. home is the service whose page documents it.
type namedType struct {
	message *protogen.Message
	enum    *protogen.Enum
	home    *protogen.Service
}

func read(plugin *protogen.Plugin) (*api, error) {
	a := &api{scopes: map[string]string{}, byName: map[string]*namedType{}}
	for line := range strings.Lines(scopeText) {
		procedure, scope, _ := strings.Cut(strings.TrimSpace(line), " ")
		a.scopes[procedure] = scope
	}
	for _, f := range plugin.Files {
		if f.Generate {
			a.services = append(a.services, f.Services...)
		}
	}
	if err := a.collectTypes(); err != nil {
		return nil, err
	}
	for _, f := range plugin.Files { // no method refers to ErrorInfo, so add it explicitly
		for _, m := range f.Messages {
			if m.Desc.Name() == "ErrorInfo" {
				a.collect(m, a.services[0])
			}
		}
	}
	return a, nil
}

// collectTypes collects every request and response type, and checks that each method has a scope.
func (a *api) collectTypes() error {
	methods := 0
	for _, s := range a.services {
		for _, m := range s.Methods {
			methods++
			if a.scopes[procedureOf(m)] == "" {
				return fmt.Errorf("api/describe/scopes.txt has no scope for %s; regenerate it with 'go test ./server -update'", procedureOf(m))
			}
			if m.Desc.IsStreamingClient() || m.Desc.IsStreamingServer() {
				return fmt.Errorf("%s is a streaming method, which this generator does not support", procedureOf(m))
			}
			a.collect(m.Input, s)
			a.collect(m.Output, s)
		}
	}
	if methods != len(a.scopes) {
		return fmt.Errorf("api/describe/scopes.txt lists %d methods, but the API has %d", len(a.scopes), methods)
	}
	return nil
}

func (a *api) collect(m *protogen.Message, home *protogen.Service) {
	name := string(m.Desc.FullName())
	if a.byName[name] != nil || wellKnown(m) != "" {
		return
	}
	t := &namedType{message: m, home: home}
	a.byName[name], a.types = t, append(a.types, t)
	for _, f := range m.Fields {
		if f.Desc.IsMap() {
			f = f.Message.Fields[1]
		}
		if f.Message != nil {
			a.collect(f.Message, home)
		}
		if f.Enum != nil && a.byName[string(f.Enum.Desc.FullName())] == nil {
			t := &namedType{enum: f.Enum, home: home}
			a.byName[string(f.Enum.Desc.FullName())], a.types = t, append(a.types, t)
		}
	}
}

// wellKnown returns the display name of a well-known type that JSON encodes as a string, or "".
func wellKnown(m *protogen.Message) string {
	switch m.Desc.FullName() {
	case "google.protobuf.Duration":
		return "duration"
	case "google.protobuf.Timestamp":
		return "timestamp"
	}
	return ""
}

func procedureOf(m *protogen.Method) string {
	return string(m.Parent.Desc.FullName()) + "/" + string(m.Desc.Name())
}

// commentText returns the leading comment, or else the trailing one, as plain text.
func commentText(c protogen.CommentSet) string {
	text := string(c.Leading)
	if strings.TrimSpace(text) == "" {
		text = string(c.Trailing)
	}
	var lines []string
	for line := range strings.Lines(text) {
		lines = append(lines, strings.TrimPrefix(strings.TrimRight(line, "\n"), " "))
	}
	return strings.TrimSpace(strings.Join(lines, "\n"))
}
