package claimfile

import (
	"bytes"
	"encoding/csv"
	"strconv"
	"time"

	"github.com/warifu/warifu/storage/claim"
)

// The columns that Read uses.
const (
	columnAction      = "action"
	columnEventID     = "event_id"
	columnConsumer    = "consumer"
	columnFence       = "fence"
	columnStep        = "step"
	columnResult      = "result"
	columnContentType = "content_type"
	columnKey         = "row_key"
)

// byteOrderMark makes Excel read the file as UTF-8.
const byteOrderMark = "\ufeff"

// Claim is a claim to export.
type Claim struct {
	Key                   claim.Key
	Fence                 claim.Fence
	Description           claim.Description
	Step                  string // an open step, if there is one
	Attempt               uint32
	GrantedAt, LeaseUntil time.Time
}

// Write returns the rows of the claims. The first part of a file also has the header.
func Write(tenant string, claims []Claim, first bool) ([]byte, error) {
	var b bytes.Buffer
	var rows [][]string
	if first {
		b.WriteString(byteOrderMark)
		rows = append(rows, []string{
			columnAction, columnEventID, columnConsumer, "operation", "reference", columnStep, "granted_at", "lease_until", "attempt",
			columnResult, columnContentType, "tenant", columnFence, columnKey,
		})
	}
	for i := range claims {
		c := &claims[i]
		rows = append(rows, []string{
			"", cell(c.Key.EventID), cell(c.Key.Consumer), cell(c.Description.Operation), cell(c.Description.Reference), cell(c.Step),
			c.GrantedAt.UTC().Format(time.RFC3339), c.LeaseUntil.UTC().Format(time.RFC3339), strconv.FormatUint(uint64(c.Attempt), 10),
			"", "", cell(tenant), cell(fenceText(c.Fence)), rowKey(c.Key, c.Fence),
		})
	}
	w := csv.NewWriter(&b)
	w.UseCRLF = true
	err := w.WriteAll(rows)
	return b.Bytes(), err
}

func fenceText(f claim.Fence) string { return strconv.FormatInt(int64(f), 10) }
