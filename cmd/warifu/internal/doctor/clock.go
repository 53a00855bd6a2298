package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

const (
	storeTimeCheckName = "store time"
	adviceBehind       = "correct the clock, or run 'warifu clock repair' against the server if it is right"
)

// checkServerStoreTime reports any clock problem listed in a server's response to /readyz?verbose.
func checkServerStoreTime(ready string) []checkResult {
	switch {
	case strings.Contains(ready, "[!] clock behind"):
		return []checkResult{{storeTimeCheckName, statusFail, "the store's clock is behind store time; " + adviceBehind}}
	case strings.Contains(ready, "[!] clock ahead"):
		return []checkResult{{storeTimeCheckName, statusWarn,
			"the store's clock jumped ahead, or the server has just started after a long downtime; correct the clock, or run 'warifu clock confirm' if it is right"}}
	}
	return nil
}

// checkStoredTime checks that this machine's clock is not behind the last write of a stopped
// embedded store.
func checkStoredTime(dir string, now time.Time) checkResult {
	last, err := pebble.StoredTime(dir)
	if err != nil {
		return checkResult{storeTimeCheckName, statusFail, err.Error()}
	}
	if lag := last.Std().Sub(now); lag > claim.SkewMax {
		return checkResult{storeTimeCheckName, statusFail, fmt.Sprintf("this machine's clock is %v behind store time; %s", lag.Round(time.Second), adviceBehind)}
	}
	return checkResult{storeTimeCheckName, statusOK, "last write at " + last.Std().Format(time.RFC3339)}
}
