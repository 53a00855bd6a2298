package admincmd

import (
	"github.com/spf13/cobra"

	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// baseCommand holds the flags that admin commands share.
type baseCommand struct {
	sys    *system.System
	client client.Flags
	change client.ChangeFlags
	out    output.Flag
}

func (c *baseCommand) bindBase(sys *system.System, cmd *cobra.Command) {
	c.sys = sys
	c.client.Bind(sys, cmd)
	c.out.Bind(cmd)
}

// warn prints the warnings about a change, and reports whether there are any to confirm.
func (c *baseCommand) warn(warnings []string) bool {
	for _, text := range warnings {
		output.Row(c.sys.Stderr, "- "+text)
	}
	return len(warnings) > 0
}

type tenantAdminCommand struct {
	baseCommand
	api warifuv1connect.TenantAdminServiceClient
}

// bindRead adds the flags of a read-only command.
func (c *tenantAdminCommand) bindRead(sys *system.System, cmd *cobra.Command) {
	c.bindBase(sys, cmd)
	c.client.BindTenant(cmd)
}

func (c *tenantAdminCommand) bind(sys *system.System, cmd *cobra.Command) {
	c.bindRead(sys, cmd)
	c.change.Bind(sys, cmd)
}

func (c *tenantAdminCommand) connect() (err error) {
	if err := c.out.Validate(); err != nil {
		return err
	}
	c.api, err = c.client.TenantAdmin()
	return err
}

func (c *tenantAdminCommand) prepare() error {
	if err := c.connect(); err != nil {
		return err
	}
	return c.change.Prepare()
}

// prepareList validates a list command's flags and returns its API client.
func prepareList[S any](out *output.Flag, list *client.ListFlags, service func() (S, error)) (S, error) {
	var none S
	if err := out.Validate(); err != nil {
		return none, err
	}
	if err := list.Validate(); err != nil {
		return none, err
	}
	return service()
}
