package sealed

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

var (
	statusEntry = claim.Pair{Name: "http-status", Value: "402"}
	tokenEntry  = claim.Pair{Name: "session", Value: "canary-token"}
)

// completionsWithAToken returns each shape of completion, with statusEntry and a secret.
func completionsWithAToken() map[string]*claim.Completion {
	with := func(body string, more ...claim.Pair) *claim.Completion {
		return new(claim.Completion{Outcome: claim.Succeeded, Body: []byte(body), Metadata: append([]claim.Pair{statusEntry}, more...)}.Summed())
	}
	var full []claim.Pair
	for i := range claim.MetadataMax - 2 {
		full = append(full, claim.Pair{Name: fmt.Sprintf("n%02d", i), Value: strings.Repeat("é", claim.MetadataBytesMax/claim.MetadataMax/2)})
	}
	return map[string]*claim.Completion{
		"a body":              with("a result", tokenEntry),
		"no body":             with("", tokenEntry),
		"an omitted body":     with("too large", tokenEntry).Without(claim.TooLarge),
		"the most entries":    with("", append(full, tokenEntry, claim.Pair{Name: "z"})...),
		"a secret name":       with("", claim.Pair{Name: "the " + tokenEntry.Value}),
		"the envelope's name": with("", claim.Pair{Name: encryptedEntry, Value: tokenEntry.Value}),
		"a status's name":     with("", claim.Pair{Name: claim.UnprotectedSince, Value: tokenEntry.Value}),
	}
}

func (b *fixture) shredOwner(consumer string) {
	b.t.Helper()
	if err := b.ring.Shred(b.t.Context(), 1, consumer, 0, registry.AuditEntry{Reason: "a test"}); err != nil {
		b.t.Fatal(err)
	}
}

// wantOnlyStatus checks what a read, a list and another attempt's one-shot claim get.
func (b *fixture) wantOnlyStatus(s *Store, k claim.Key, reason claim.Omission) {
	b.t.Helper()
	page, err := s.List(b.t.Context(), listTenant(k.Tenant))
	if err != nil {
		b.t.Fatal(err)
	}
	listed := page.Records[slices.IndexFunc(page.Records, func(r claim.Record) bool { return r.Key == k })]
	other := request(k, 99)
	other.Record = successWithBody("another result")
	rec := b.onlyRecord(s.InsertOrGet(b.t.Context(), []claim.Request{other}))
	duplicate := claim.Decide(&rec, &other, claim.FromTime(b.clock.Now())).Answer.Completion
	for _, got := range []*claim.Completion{b.get(s, k).Record.Completion, listed.Completion, duplicate} {
		if got == nil || got.Omitted != reason || got.Body != nil || !slices.Equal(got.Metadata, []claim.Pair{statusEntry}) {
			b.t.Errorf("completion = %+v, want only the status, omitted as %v", got, reason)
		}
	}
}

func TestEncryptionAndShreddingCoverMetadata(t *testing.T) {
	t.Parallel()
	for shape, c := range completionsWithAToken() {
		for path, complete := range completionPaths {
			t.Run(shape+"/"+path, func(t *testing.T) {
				t.Parallel()
				b, k := newFixture(t), key(1, "own", "e")
				rec := b.onlyRecord(complete(b, k, c))
				stored := fmt.Sprint(b.get(b.rawStore, k).Record.Completion.Metadata)
				if strings.Contains(stored, tokenEntry.Value) || !utf8.ValidString(stored) {
					t.Errorf("stored metadata = %q, want UTF-8 without the token", stored)
				}
				b.wantResult(b.Store, k, c)
				if page, err := b.List(t.Context(), listTenant(1)); err != nil || !slices.Equal(page.Records[0].Completion.Metadata, c.Metadata) {
					t.Errorf("List = %v, %+v; want the metadata", err, page)
				}
				b.wantResendAccepted(b.Store, &rec, c)
				changed := *c
				changed.Metadata = c.Metadata[:1]
				if b.get(b.Store, k).Record.Completion.Same(&changed) {
					t.Error("a completion with other metadata counts as the same")
				}

				b.wantOnlyStatus(b.storeWithKeys(noKeys{}), k, claim.Unreadable)
				b.shredOwner("own")
				b.wantOnlyStatus(b.Store, k, claim.Shredded)
				b.wantResendAccepted(b.Store, &rec, c)
			})
		}
	}
}

func TestMetadataIsDroppedIfNoKeyCanEncryptIt(t *testing.T) {
	t.Parallel()
	for shape, c := range completionsWithAToken() {
		b, k := newFixture(t), key(1, "own", "e")
		s := b.storeWithKeys(noKeys{})
		rec := b.onlyRecord(s.InsertOrGet(t.Context(), []claim.Request{request(k, 1)}))
		b.onlyRecord(s.Transition(t.Context(), []claim.Transition{completeTransition(&rec, c)}))
		if stored := b.get(b.rawStore, k).Record.Completion; !slices.Equal(stored.Metadata, []claim.Pair{statusEntry}) {
			t.Errorf("%s: stored metadata = %q, want only the status", shape, stored.Metadata)
		}
		b.wantOnlyStatus(b.Store, k, claim.Unreadable)
		b.wantResendAccepted(s, &rec, c)
	}
}

func TestStatusAloneNeedsNoKey(t *testing.T) {
	t.Parallel()
	b, k := newFixture(t), key(1, "own", "e")
	c := claim.Completion{Outcome: claim.Rejected, Metadata: []claim.Pair{
		{Name: "exit-code", Value: "255"}, {Name: "http-body-varies", Value: "true"}, statusEntry,
	}}.Summed().RanAlone(claim.FromTime(b.clock.Now()))
	b.claimAndComplete(b.storeWithKeys(noKeys{}), k, c)
	b.shredOwner("")
	b.wantResult(b.Store, k, c)
}

// storeWithPlainMetadata completes k as release 0.2.0 did: it encrypted only a body and its digest.
func (b *fixture) storeWithPlainMetadata(k claim.Key, c *claim.Completion) {
	b.t.Helper()
	r := request(k, 1)
	r.Record = new(*c)
	if len(c.Body) > 0 {
		dk, err := b.ring.DataKey(b.t.Context(), k.Tenant, k.Consumer)
		if err != nil {
			b.t.Fatal(err)
		}
		cipher, err := newRecordCipher(dk, &k, binding{attempt: r.Attempt})
		if err != nil {
			b.t.Fatal(err)
		}
		cipher.authenticate(c)
		r.Record.Body = sealBody(cipher, 0, c)
		r.Record.Sum = sha256.Sum256(r.Record.Body)
		r.Record.ContentType = sealedPrefix + envelopeText.EncodeToString(cipher.seal(nil, 0, payloadSum, c.Sum[:], nil))
	}
	b.onlyRecord(b.rawStore.InsertOrGet(b.t.Context(), []claim.Request{r}))
}

func TestShreddingHidesWhatWasStoredUnencrypted(t *testing.T) {
	t.Parallel()
	for name, store := range map[string]func(*fixture, claim.Key, *claim.Completion){
		"by an earlier release": (*fixture).storeWithPlainMetadata,
		"with encryption off": func(b *fixture, k claim.Key, c *claim.Completion) {
			b.claimAndComplete(&Store{Store: b.rawStore, keys: noKeys{}, plain: true}, k, c)
		},
	} {
		shapes := completionsWithAToken()
		shapes["only a body"] = new(claim.Completion{Outcome: claim.Succeeded, Body: []byte("x"), Metadata: []claim.Pair{statusEntry}}.Summed())
		for shape, c := range shapes {
			for _, owner := range []string{"own", ""} {
				t.Run(name+"/"+shape+"/"+owner, func(t *testing.T) {
					t.Parallel()
					b := newFixture(t)
					k, later, neighbor := key(1, "own", "e"), key(1, "own", "later"), key(2, "own", "e")
					store(b, k, c)
					store(b, neighbor, c)
					b.wantResult(b.Store, k, c)
					b.shredOwner(owner)
					b.clock.Advance(time.Second)
					store(b, later, c)
					b.wantOnlyStatus(b.storeWithKeys(b.newRing(b.kms)), k, claim.Shredded)
					b.wantResult(b.Store, neighbor, c)
					b.wantResult(b.Store, later, c)
					for range registry.DataKeysMax + 1 { // the row must not fill up
						b.shredOwner(owner)
					}
					b.wantOnlyStatus(b.Store, later, claim.Shredded)
				})
			}
		}
	}
}
