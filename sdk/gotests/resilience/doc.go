// Package resilience contains only tests. They use warifutest to inject failures
// between a client and its server, and count the resulting side effects:
//
//   - lostreply_test.go: lost requests, lost responses and delayed responses
//   - completion_test.go: completions that the server does not acknowledge
//   - restart_test.go: server restarts and crashes under load
//   - frozen_test.go: a frozen server whose connections stay open
//   - pause_test.go: a process paused past its lease, and fencing tokens
//   - skew_test.go: clock skew and clock jumps
//   - many_callers_test.go: ten thousand concurrent callers for one event
//   - outage_test.go: a ten-minute store outage and the recovery from it
//   - complaints*_test.go: problems that users report about similar systems
//
// Most tests run in testing/synctest bubbles. Set WARIFU_SOAK=1 to run them for longer.
package resilience
