package cmdline

import (
	"reflect"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/warifu/warifu/internal/input"
)

var flagTypes = map[string]reflect.Type{
	"duration": reflect.TypeFor[time.Duration](), "float64": reflect.TypeFor[float64](),
	"int": reflect.TypeFor[int](), "int32": reflect.TypeFor[int32](), "int64": reflect.TypeFor[int64](),
	"uint": reflect.TypeFor[uint](), "uint32": reflect.TypeFor[uint32](), "uint64": reflect.TypeFor[uint64](),
}

// UseSharedParsers makes the number and duration flags of cmd and its subcommands accept the syntax
// of configuration files. A flag with "bytes" in its name accepts a size, such as 10GiB.
func UseSharedParsers(cmd *cobra.Command) {
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		t, ok := flagTypes[f.Value.Type()]
		if _, own := f.Value.(typedValue); own || !ok {
			return
		}
		if f.DefValue == "0s" {
			f.DefValue = "0" // pflag omits a default of "0" from the help
		}
		f.Value = parsedValue{Value: f.Value, goType: t, size: strings.Contains(f.Name, "bytes")}
	})
	for _, sub := range cmd.Commands() {
		UseSharedParsers(sub)
	}
}

type parsedValue struct {
	pflag.Value
	goType reflect.Type
	size   bool
}

func (v parsedValue) Set(text string) error {
	canonical, err := input.Canonical(text, v.goType, v.size)
	if err != nil {
		return err
	}
	return v.Value.Set(canonical)
}

func (v parsedValue) Type() string {
	if v.size {
		return "size"
	}
	return v.Value.Type()
}

// ShowType overrides the type name that --help shows for the given flags. Use it for string flags
// whose values the command parses itself.
func ShowType(flags *pflag.FlagSet, typeName string, names ...string) {
	for _, name := range names {
		f := flags.Lookup(name)
		f.Value = typedValue{f.Value, typeName}
	}
}

type typedValue struct {
	pflag.Value
	typeName string
}

func (v typedValue) Type() string { return v.typeName }
