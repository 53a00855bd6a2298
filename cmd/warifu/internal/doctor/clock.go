package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/pebble"
)

const (
	checkStoreTime = "store time"
	adviceBehind   = "correct the clock, or run 'warifu clock repair' against the server if it is right"
)

// servedTime reports a suspect clock from the body of /readyz?verbose.
func servedTime(ready string) []finding {
	switch {
	case strings.Contains(ready, "[!] clock behind"):
		return []finding{{checkStoreTime, statusFail, "the store's clock is behind store time; " + adviceBehind}}
	case strings.Contains(ready, "[!] clock ahead"):
		return []finding{{checkStoreTime, statusWarn,
			"the store's clock jumped ahead, or the server has just started after a long downtime; correct the clock, or run 'warifu clock confirm' if it is right"}}
	}
	return nil
}

// storedTime compares the last commit of a stopped embedded store with now.
func storedTime(dir string, now time.Time) finding {
	last, err := pebble.StoredTime(dir)
	if err != nil {
		return finding{checkStoreTime, statusFail, err.Error()}
	}
	if lag := last.Std().Sub(now); lag > claim.SkewMax {
		return finding{checkStoreTime, statusFail, fmt.Sprintf("this machine's clock is %v behind store time; %s", lag.Round(time.Second), adviceBehind)}
	}
	return finding{checkStoreTime, statusOK, "last write at " + last.Std().Format(time.RFC3339)}
}
