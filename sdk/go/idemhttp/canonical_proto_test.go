package idemhttp

import (
	"encoding/hex"
	"encoding/json/v2"
	"errors"
	"os"
	"testing"

	"github.com/warifu/warifu/sdk/go/digest"
)

func TestCanonicalProtoMatchesTheSharedVectors(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../testdata/vectors/http-proto.json")
	if err != nil {
		t.Fatal(err)
	}
	var vectors struct {
		Format int
		Cases  []struct{ Name, Body, Canonical string }
	}
	if err := json.Unmarshal(text, &vectors, json.MatchCaseInsensitiveNames(true), json.RejectUnknownMembers(true)); err != nil {
		t.Fatal(err)
	}
	if vectors.Format != 1 || len(vectors.Cases) == 0 {
		t.Fatalf("format %d with %d cases, want format 1 and some cases", vectors.Format, len(vectors.Cases))
	}
	for _, v := range vectors.Cases {
		body, bodyErr := hex.DecodeString(v.Body)
		want, wantErr := hex.DecodeString(v.Canonical)
		if got := canonicalProto("q", body); string(got) != digest.Key("q", string(want)) || errors.Join(bodyErr, wantErr) != nil {
			t.Errorf("%s: canonical form = %x, want the query and %s", v.Name, got, v.Canonical)
		}
	}
}
