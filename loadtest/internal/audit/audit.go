// Package audit lets a measurement wait for a server's start-up work.
package audit

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"

	"github.com/warifu/warifu/sdk/go/shared/poll"
)

var auditedTenants = regexp.MustCompile(`\nwarifu_census_tenants_total (\d+)`)

// Wait waits until the server at url has finished the first usage audit of that many tenants. On
// an empty store an audit ends at once. Under load it would follow the growing store, and slow the
// measurement.
func Wait(ctx context.Context, url string, tenants int) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url+"/metrics", http.NoBody)
	if err != nil {
		return err
	}
	return poll.Until(ctx, func() error {
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		text, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil {
			return err
		}
		var audited int
		if match := auditedTenants.FindSubmatch(text); match != nil {
			audited, _ = strconv.Atoi(string(match[1])) // the pattern admits only digits
		}
		if audited < tenants {
			return fmt.Errorf("%d of %d tenants have had their first usage audit", audited, tenants)
		}
		return nil
	})
}
