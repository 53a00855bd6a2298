package e2e

import (
	"encoding/base64"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

func TestClaimFileInShiftJISNeedsTheEncodingFlag(t *testing.T) {
	t.Parallel()
	const refunded, refundedInShiftJIS = "返金済み", "\x95\xd4\x8b\xe0\x8d\xcf\x82\xdd"
	f := newWorkDir(t)
	server := f.startDev()
	f.setenv("WARIFU_URL="+server.url, "WARIFU_API_KEY="+server.key)
	f.warifu("consumers", "put", "pay", "--on-lease-loss", "HOLD", "--reason", "r", "--yes").Want(t, 0, "", "")
	for i := range 7 {
		server.call("Claim", map[string]any{"consumer": "pay", "eventId": fmt.Sprint("order-", i), "attemptId": attemptID(1), "lease": "1s"})
	}
	// Under HOLD, a claim whose lease expires is in doubt: it waits for an operator. The export has a
	// header and 7 such claims.
	var lines []string
	poll.Eventually(t, "the leases to expire", func() bool {
		lines = strings.Split(strings.TrimSpace(strings.TrimPrefix(f.warifu("claims", "export").Stdout, "\ufeff")), "\n")
		return len(lines) == 8
	})
	// Fill in the last row's result, as a spreadsheet that saves Shift JIS would.
	cells := strings.Split(lines[7], ",")
	cells[slices.Index(strings.Split(lines[0], ","), "result")] = refundedInShiftJIS
	lines[7] = strings.Join(cells, ",")
	resolve := []string{"claims", "resolve-file", f.write("decided.csv", strings.Join(lines, "\n")), "--default-action", "resolve", "--reason", "r"}

	refused := f.warifu(append(resolve, "--yes")...)
	refused.Want(t, exit.Usage, "", "line 8: ")
	refused.Want(t, exit.Usage, "", "--encoding")
	resolve = append(resolve, "--encoding", "cp932")
	f.warifu(append(resolve, "--dry-run", "-o", "json")...).Want(t, exit.OK, refunded, "")
	f.warifu(resolve...).Want(t, exit.Declined, "", refunded) // the preview shows this row, because its result is not ASCII
	f.warifu(append(resolve, "--yes")...).Want(t, exit.OK, "", "to resolve: 7")
	f.warifu("claims", "get", "pay", "order-6", "-o", "json").Want(t, exit.OK, base64.StdEncoding.EncodeToString([]byte(refunded)), "")
}
