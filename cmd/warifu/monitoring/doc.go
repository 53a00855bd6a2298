// Package monitoring tests the shipped alert rules and the tenant metrics on a real Prometheus that
// scrapes real servers. It has only tests.
//
// The alert tests divide every duration of the rule file by one factor. With WARIFU_SOAK set, they
// use the file as it is, and take about 40 minutes.
package monitoring
