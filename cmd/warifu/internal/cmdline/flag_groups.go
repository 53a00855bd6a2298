package cmdline

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const (
	groupAnnotation = "group"
	helpColumns     = 110
)

// SetFlagGroup lists a flag under "TITLE flags:" in the help of cmd, which must have no
// subcommands. Groups and their flags appear in the order of their definition.
func SetFlagGroup(cmd *cobra.Command, name, title string) {
	cmd.Flags().SortFlags = false
	cmd.Flags().Lookup(name).Annotations = map[string][]string{groupAnnotation: {title}}
	cmd.SetUsageFunc(func(cmd *cobra.Command) error {
		_, err := fmt.Fprintf(cmd.OutOrStderr(), "Usage:\n  %s\n\nExamples:\n%s\n\n%s", cmd.UseLine(), cmd.Example, FlagUsages(cmd))
		return err
	})
}

// FlagUsages returns the help for the flags of cmd, under their group titles.
func FlagUsages(cmd *cobra.Command) string {
	titles, groups := []string{"Flags:"}, map[string]*pflag.FlagSet{}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		title := "Flags:"
		if group := f.Annotations[groupAnnotation]; group != nil {
			title = group[0] + " flags:"
		}
		if groups[title] == nil {
			groups[title] = &pflag.FlagSet{}
		}
		if !slices.Contains(titles, title) {
			titles = append(titles, title)
		}
		groups[title].AddFlag(f)
	})
	var sections []string
	for _, title := range titles {
		if flags := groups[title]; flags != nil {
			sections = append(sections, title+"\n"+flags.FlagUsagesWrapped(helpColumns))
		}
	}
	return strings.Join(sections, "\n")
}
