package sqlstore

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// advisories are the CockroachDB technical advisories that can lose or corrupt Warifu's data on a
// supported version (https://www.cockroachlabs.com/docs/advisories). A-166122 is not one: it needs a
// table with several column families.
var advisories = []struct {
	id, risk string
	fixedIn  map[version]int // the first fixed patch of each affected series
}{
	{"A-151050", "an incomplete backup can report success", map[version]int{{25, 2}: 4, {25, 3}: 0}},
	{"A-162085", "garbage collection can delete live data", map[version]int{{25, 2}: 13, {25, 3}: neverFixed, {25, 4}: 5, {26, 1}: 0}},
}

const neverFixed = math.MaxInt

var cockroachPatch = regexp.MustCompile(`\bv\d+\.\d+\.(\d+)(-(?:alpha|beta|rc))?`)

// advisoriesFor describes the advisories that affect a CockroachDB release, and the upgrades that fix
// them. It returns "" if there are none, or if the text has no patch level.
func advisoriesFor(serverVersion string) string {
	m := cockroachPatch.FindStringSubmatch(serverVersion)
	if m == nil {
		return ""
	}
	series := parseVersion(m[0])
	patch, _ := strconv.Atoi(m[1]) // the pattern has digits only
	if m[2] != "" {
		patch-- // a testing release precedes the release that it is named after
	}
	var found []string
	for _, a := range advisories {
		fixed, affected := a.fixedIn[series]
		if !affected || patch >= fixed {
			continue
		}
		remedy := fmt.Sprintf("upgrade to %d.%d.%d or a later patch", series.major, series.minor, fixed)
		if fixed == neverFixed {
			remedy = "upgrade to the latest patch of the next series"
		}
		found = append(found, fmt.Sprintf("%s: %s, so %s", a.id, a.risk, remedy))
	}
	return strings.Join(found, "; ")
}
