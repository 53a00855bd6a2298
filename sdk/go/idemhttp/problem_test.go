package idemhttp

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestEveryProblemIsDocumentedWithItsStatus(t *testing.T) {
	t.Parallel()
	problems := []*problem{
		&keyMissing, &keyInvalid, &bodyInvalid, &bodyTooLarge, &callerUnknown, &tokenInvalid, &keyReused, &hostMismatch, &inFlight,
		&inDoubt, &tooOld, &responseGone, &outcomeUnknown, &unavailable, &internal, &rpcUnsupported,
	}
	source, err := os.ReadFile("problem.go")
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(source), "problem{slug:"); n != len(problems) {
		t.Errorf("problem.go declares %d problems, but this test lists %d", n, len(problems))
	}
	page, err := os.ReadFile("PROBLEMS.md")
	if err != nil {
		t.Fatal(err)
	}
	headings := regexp.MustCompile(`(?m)^## (\S+)\n\n(\d+)`).FindAllStringSubmatch(string(page), -1)
	described := map[string]string{}
	for _, h := range headings {
		described[h[1]] = h[2]
	}
	for _, p := range problems {
		if described[p.slug] != fmt.Sprint(p.status) {
			t.Errorf("%s: PROBLEMS.md gives status %q, want %d", p.slug, described[p.slug], p.status)
		}
		if p.stripeType == "" || p.stripeCode == "" || p.title == "" {
			t.Errorf("%s lacks a title, a Stripe type or a Stripe code", p.slug)
		}
	}
	if len(described) != len(problems) {
		t.Errorf("PROBLEMS.md has %d headings, want one for each of %d problems", len(described), len(problems))
	}
}
