package admincmd

import (
	"io"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/api/gen/warifu/v1/warifuv1connect"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/internal/format"
)

func newTenantsUsage(sys *system.System) *cobra.Command {
	var c baseCommand
	var report warifuv1.ListMonthlyUsageResponse
	cmd := &cobra.Command{
		Use: "usage", Short: "Show each tenant's claims and peak storage in one month", Args: cobra.NoArgs,
		Long: `Shows each tenant's claims and peak storage in one calendar month. Deleted tenants come
last, and have only an ID once they are purged. JSON and YAML give every decision and
the exact bytes.`,
		Example: `  warifu tenants usage
  warifu tenants usage --month 2026-03 -o json`,
	}
	c.bindBase(sys, cmd)
	cmd.Flags().StringVar(&report.Month, "month", "", "the month in UTC, as `YYYY-MM` (default: the current month)")
	cmd.RunE = func(*cobra.Command, []string) error {
		if err := c.out.Validate(); err != nil {
			return err
		}
		conn, err := c.client.Connection()
		if err != nil {
			return err
		}
		api := warifuv1connect.NewActivityServiceClient(conn)
		report.Tenants, _, err = client.Collect(0, func(_ uint32, token string) (*warifuv1.ListMonthlyUsageResponse, error) {
			page, err := client.Call(cmd.Context(), &c.client, api.ListMonthlyUsage, &warifuv1.ListMonthlyUsageRequest{Month: report.GetMonth(), PageToken: token})
			report.Month = page.GetMonth() // the current month can end between two pages
			return page, err
		}, (*warifuv1.ListMonthlyUsageResponse).GetTenants)
		if err != nil {
			return err
		}
		return client.PrintMessage(sys, &c.out, &report, func(w io.Writer) { describeMonth(w, &report) })
	}
	return cmd
}

func describeMonth(w io.Writer, report *warifuv1.ListMonthlyUsageResponse) {
	output.Row(w, "MONTH", "ID", "NAME", "DELETED", "CLAIMS", "GRANTED", "DUPLICATES", "OVER QUOTA", "FAILED", "PEAK STORAGE")
	for _, t := range report.GetTenants() {
		claims, counts, peak := int64(0), map[string]int64{}, "-"
		for _, c := range t.GetTotals() {
			claims += c.GetCount()
			counts[c.GetDecision()] = c.GetCount()
		}
		if t.GetPeakStoredBytes() > 0 {
			peak = format.Size(float64(t.GetPeakStoredBytes()))
		}
		output.Row(w, output.Plain(report.GetMonth()), output.Number(t.GetTenantId()), output.OrDash(output.Plain(t.GetTenant())),
			output.YesNo(t.GetDeleted()), output.Number(claims), output.Number(counts["granted"]), output.Number(counts["duplicate"]),
			output.Number(counts["quota_exceeded"]), output.Number(counts["failed"]), peak)
	}
}
