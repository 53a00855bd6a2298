package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"regexp"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

// pagedList has pages of equal size. Each takes the delay, and page failAt fails unless it is 0.
type pagedList struct {
	pages, rows, failAt int
	delay               time.Duration
}

func (p pagedList) print(t *testing.T, format string, args ...string) (stdout string, err error) {
	t.Helper()
	var flags ListFlags
	cmd := &cobra.Command{}
	if flags.Bind(cmd, 0); cmd.ParseFlags(args) != nil {
		t.Fatalf("cannot parse %v", args)
	}
	fetch := func(_ uint32, token string) (*warifuv1.ListClaimsResponse, error) {
		n, _ := strconv.Atoi(token) // the first page has none
		if time.Sleep(p.delay); n > 0 && n == p.failAt {
			return nil, errors.New("down")
		}
		res := &warifuv1.ListClaimsResponse{}
		for i := 0; i < p.rows && n < p.pages; i++ {
			res.Claims = append(res.Claims, &warifuv1.ClaimRecord{EventId: strconv.Itoa(100_000 + n*p.rows + i)})
		}
		if n < p.pages { // the last page is empty
			res.NextPageToken = strconv.Itoa(n + 1)
		}
		return res, nil
	}
	var out bytes.Buffer
	synctest.Test(t, func(*testing.T) {
		sys := &system.System{Stdout: &out, Stderr: &bytes.Buffer{}, ProgressAfter: 2500 * time.Millisecond}
		err = PrintList(sys, &flags, &output.Flag{Format: format}, fetch, (*warifuv1.ListClaimsResponse).GetClaims,
			[]string{"ID"}, func(r *warifuv1.ClaimRecord) []string { return []string{r.GetEventId()} })
	})
	return out.String(), err
}

// After ProgressAfter (2.5 s), a list prints its rows as they arrive instead of at the end.
func TestSlowListPrintsTheSameAsAQuickOne(t *testing.T) {
	t.Parallel()
	for _, format := range []string{output.Table, output.JSON, output.YAML} {
		for _, rows := range []int{0, 2} {
			quick, errQuick := pagedList{pages: 5, rows: rows}.print(t, format)
			slow, errSlow := pagedList{pages: 5, rows: rows, delay: time.Second}.print(t, format)
			if err := errors.Join(errQuick, errSlow); err != nil || quick != slow || quick == "" {
				t.Errorf("%s: error %v, want the same non-empty output\nquick: %s\nslow: %s", format, err, quick, slow)
			}
		}
	}
}

// A list prints early if it is slow or exceeds 10,000 rows. If it then fails, the error has a
// --resume-from flag that continues it. The event IDs count up from 100000.
func TestFailedListResumesWithoutGapOrRepeat(t *testing.T) {
	t.Parallel()
	id := regexp.MustCompile(`1\d{5}`)
	for name, list := range map[string]pagedList{
		"slow": {pages: 6, rows: 2, failAt: 4, delay: time.Second},
		"long": {pages: 23, rows: 500, failAt: 22},
	} {
		first, err := list.print(t, output.JSON)
		if err == nil || first == "" || json.Valid([]byte(first)) {
			t.Fatalf("%s: a failed list must print an incomplete array: %v, %.100q", name, err, first)
		}
		list.failAt = 0
		rest, err := list.print(t, output.JSON, regexp.MustCompile(`--resume-from=\S+`).FindString(err.Error()))
		ids := id.FindAllString(first+rest, -1)
		if err != nil || len(ids) != list.pages*list.rows || ids[len(ids)-1] != strconv.Itoa(100_000+len(ids)-1) {
			t.Errorf("%s: %d rows in both parts, want %d; %v", name, len(ids), list.pages*list.rows, err)
		}
	}
	if out, err := (pagedList{pages: 3, rows: 2, failAt: 2}).print(t, output.Table); err == nil || out != "" {
		t.Errorf("a short list that fails printed %q with error %v, want an error and no output", out, err)
	}
}
