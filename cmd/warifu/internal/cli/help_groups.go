package cli

import (
	"slices"

	"github.com/spf13/cobra"
)

// toolGroup also holds the two commands that cobra adds.
const toolGroup = "Set up this tool:"

// helpGroups are the sections of `warifu --help`. The first has the ten commands of daily use, and
// the others group the rest by task.
var helpGroups = []struct {
	title    string
	commands []string
}{
	{"Everyday commands:", []string{"apply", "audit", "claims", "consumers", "dev", "doctor", "findings", "keys", "tenants", "usage"}},
	{"Add deduplication to an application:", []string{"inbox", "once", "outbox", "proxy"}},
	{"Manage teams and their access:", []string{"export", "groups", "sessions", "webhook"}},
	{"Install and run servers:", []string{"config", "init", "journal", "migrate", "serve", "store"}},
	{"Back up and restore:", []string{"backup", "backups", "restore"}},
	{"Maintain stored data:", []string{"clock", "data-keys", "jobs", "results", "sweep"}},
	{"Plan and test a deployment:", []string{"conformance", "loadtest", "plan"}},
	{toolGroup, []string{"context", "version"}},
}

func groupCommands(root *cobra.Command) {
	for _, group := range helpGroups {
		root.AddGroup(&cobra.Group{ID: group.title, Title: group.title})
		for _, cmd := range root.Commands() {
			if slices.Contains(group.commands, cmd.Name()) {
				cmd.GroupID = group.title
			}
		}
	}
	root.SetCompletionCommandGroupID(toolGroup)
	root.SetHelpCommandGroupID(toolGroup)
}
