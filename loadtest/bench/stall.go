package main

import (
	"time"

	"github.com/warifu/warifu/storage/sqlstore"
)

// stallMax lets a slow disk or database show as latency. With their default
// limits, the stores reject claims after one short stall, which aborts the run.
const stallMax = time.Minute

// sqlConfig configures a SQL store that a job calls directly, without the SDK's retries.
func sqlConfig(url string) sqlstore.Config {
	return sqlstore.Config{URL: url, AcquireTimeout: stallMax, ConnectTimeout: stallMax, LockTimeout: stallMax, CallTimeout: stallMax}
}
