package server_test

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"slices"
	"testing"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// The key "narrow" has the prefix "pay-". Its page tokens must not reveal other
// consumers, and must not work for the unrestricted key "acme".
func TestPrefixKeyListsOnlyItsOwnConsumersClaims(t *testing.T) {
	t.Parallel()
	in := installWithHistory(t)
	add := func(consumer, event string) string {
		if _, err := in.client("acme").Claim(t.Context(), claimBy("", consumer, event)); err != nil {
			t.Fatal(err)
		}
		return consumer + "/" + event
	}
	list := func(m *warifuv1.ListClaimsRequest) (got []string) {
		for range 100 {
			res, err := in.adminClient("narrow").ListClaims(t.Context(), m)
			if err != nil {
				t.Fatal(err)
			}
			for _, c := range res.GetClaims() {
				got = append(got, c.GetConsumer()+"/"+c.GetEventId())
			}
			if m.PageToken = res.GetNextPageToken(); m.GetPageToken() == "" {
				return got
			}
			if raw, err := base64.RawURLEncoding.DecodeString(m.GetPageToken()); err != nil || bytes.Contains(raw, []byte("secret")) {
				t.Fatalf("page token = %q, %v, want base64 without another consumer's name", raw, err)
			}
			_, err = in.adminClient("acme").ListClaims(t.Context(), m)
			mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_PAGE_TOKEN)
		}
		t.Fatal("the list does not end")
		return nil
	}
	for _, consumer := range []string{"a-secret", "pay", "pay.secret", "secret"} {
		add(consumer, "secret")
	}
	if got := list(&warifuv1.ListClaimsRequest{}); len(got) != 0 {
		t.Errorf("list before any pay- claim = %v, want empty", got)
	}
	want := []string{add("pay-", "e")}
	for c := range 25 {
		for e := range 1 + c%3 {
			want = append(want, add(fmt.Sprintf("pay-%02d", c), fmt.Sprint(e)))
		}
	}
	for _, size := range []uint32{1, 2, 7, 500} {
		if got := list(&warifuv1.ListClaimsRequest{PageSize: size}); !slices.Equal(got, want) {
			t.Errorf("pages of %d: %v, want %v", size, got, want)
		}
	}
	if got := list(&warifuv1.ListClaimsRequest{AttemptsMin: 2}); len(got) != 0 {
		t.Errorf("list with a filter that matches nothing = %v, want empty", got)
	}
	_, err := in.adminClient("narrow").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{Consumer: "secret"})
	mustFailWith(t, err, warifuv1.Reason_REASON_INVALID_FIELD)
}
