package idemhttp

import (
	"cmp"
	"errors"
	"net/http"
	"regexp"
	"strings"

	warifu "github.com/warifu/warifu/sdk/go"
)

// Two host names can be two sites or one API. A response must not cross between sites, and a retry
// must not run twice on one API. So the host is stored with the response and is no part of the event
// ID, and a request from another host is refused.

// hostBytesMax fits the longest DNS name and a port.
const hostBytesMax = 260

var forwardedHost = regexp.MustCompile(`(?i)(?:^|[;,\s])host="?([^";,\s]+)`)

var errOtherHost = errors.New("send a retry to the host that ran the request, after any redirect, or set the service to replay across hosts")

// hostName returns the name that the client called. It returns "" for an address, which selects a
// replica and not a site, and for anything else that is not a host name.
func hostName(r *http.Request) string {
	host, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ",")
	if forwarded := r.Header["Forwarded"]; host == "" && forwarded != nil {
		if match := forwardedHost.FindStringSubmatch(strings.Join(forwarded, ",")); match != nil {
			host = match[1]
		}
	}
	host = normalizeHost(strings.TrimSpace(cmp.Or(host, r.Host)))
	name, _, _ := strings.Cut(host, ":")
	isAddress := name == "localhost" || strings.Trim(name, "0123456789.") == ""
	if isAddress || len(host) > hostBytesMax || strings.Trim(host, "abcdefghijklmnopqrstuvwxyz0123456789.-_:") != "" {
		return ""
	}
	return host
}

// storedForAnotherHost is false for a result without a host: that of a webhook or an operator, or
// one that 0.2.0 stored.
func (x *exchange) storedForAnotherHost(s *warifu.Stored) bool {
	host, known := s.Metadata[metaHost]
	return known && !x.m.cfg.ReplayAcrossHosts && x.m.cfg.Webhook == nil && host != x.host
}
