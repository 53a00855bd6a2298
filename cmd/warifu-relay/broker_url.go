package main

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/warifu/warifu/cmd/internal/appdb"
)

// brokerURL is a URL that can list several hosts, separated by commas. Host is the first of them.
type brokerURL struct {
	*url.URL
	hosts []string
}

func parseBrokerURL(address string) (brokerURL, error) {
	scheme, rest, ok := strings.Cut(address, "://")
	if !ok {
		return brokerURL{}, errScheme
	}
	end := strings.IndexAny(rest+"/", "/?#")
	start := strings.LastIndex(rest[:end], "@") + 1
	parsed := brokerURL{hosts: strings.Split(rest[start:end], ",")}
	for _, host := range slices.Backward(parsed.hosts) {
		u, err := url.Parse(scheme + "://" + rest[:start] + host + rest[end:])
		if err == nil {
			_, err = url.ParseQuery(u.RawQuery)
		}
		if err != nil || u.Fragment != "" {
			return brokerURL{}, appdb.ErrInvalid
		}
		if u.Hostname() == "" {
			return brokerURL{}, errors.New("the URL has no host")
		}
		parsed.URL = u
	}
	return parsed, nil
}

// allow rejects other query parameters. A misspelled one could send events to the wrong place.
func (u brokerURL) allow(names ...string) error {
	for name := range u.Query() {
		if !slices.Contains(names, name) {
			return fmt.Errorf("unknown parameter %q; %s URLs accept %q", name, u.Scheme, names)
		}
	}
	return nil
}

// take removes a query parameter and returns its value.
func (u brokerURL) take(name string) string {
	query := u.Query()
	value := query.Get(name)
	query.Del(name)
	u.RawQuery = query.Encode()
	return value
}
