package daemon

import (
	"testing"

	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage/sqlstore"
)

func TestRespondToLoss(t *testing.T) {
	t.Parallel()
	const now = 1000
	open, accepted := &tenant.RestoreMark{Marked: 200}, &tenant.RestoreMark{Marked: 200, Accepted: 300}
	withdrawn := new(tenant.Marks).Next(200, 200).Withdraw("operator", "nothing was lost", 300)
	frozen, disproves := sqlstore.HistoryLoss{LastWrite: 100}, sqlstore.HistoryLoss{LastWrite: 100, Confirmed: true}
	fresh := lossResponse{finding: "finding", mark: true}
	for name, c := range map[string]struct {
		loss sqlstore.HistoryLoss
		mark *tenant.RestoreMark
		want lossResponse
	}{
		"the first loss":              {frozen, nil, fresh},
		"another server has marked":   {frozen, open, lossResponse{finding: "finding"}},
		"it was only a suspicion":     {disproves, &tenant.RestoreMark{Marked: 200, Provisional: true}, lossResponse{finding: "finding-confirmed"}},
		"frozen until the acceptance": {disproves, accepted, lossResponse{}},
		"frozen until the withdrawal": {frozen, withdrawn, lossResponse{}},
		"the withdrawal was wrong":    {disproves, withdrawn, lossResponse{finding: "finding-after-withdrawal"}},
		"a loss after the acceptance": {sqlstore.HistoryLoss{LastWrite: 400}, accepted, fresh},
		"a loss after the withdrawal": {sqlstore.HistoryLoss{LastWrite: 400, Confirmed: true}, withdrawn, fresh},
		"a restored dump":             {sqlstore.HistoryLoss{}, accepted, fresh},
		"a mark from a wrong clock":   {frozen, &tenant.RestoreMark{Marked: now + 1, Accepted: now + 2}, fresh},
	} {
		if got := respondToLoss(c.loss, c.mark, now); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
