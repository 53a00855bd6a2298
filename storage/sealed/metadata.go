package sealed

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// Encrypted metadata is stored as one entry, next to copies of the status entries. It cannot be
// part of the body, which lists do not load and a full store drops.

// encryptedEntry names the entry that holds the envelope. The value is base64, because a server
// that cannot decrypt it may put it in a response, which must be valid UTF-8. A client may use this
// name too, so only flagMetadata marks the metadata as encrypted.
const encryptedEntry = "warifu.encrypted"

// isStatus reports whether an entry only refines the outcome. Like the outcome, it stays readable
// without a key. Otherwise a shredded failure could be replayed as a success. The values are too
// restricted to hold a secret.
func isStatus(p claim.Pair) bool {
	switch p.Name {
	case "http-status", "exit-code": // of the HTTP middleware and of `warifu once`
		_, err := strconv.ParseUint(p.Value, 10, 16)
		return err == nil && len(p.Value) <= 3
	case "http-body-varies": // of the webhook receivers
		return p.Value == "true"
	case claim.UnprotectedSince:
		_, err := time.Parse(time.RFC3339, p.Value)
		return err == nil && len(p.Value) <= len(time.RFC3339)
	}
	return false
}

func isPrivate(p claim.Pair) bool { return !isStatus(p) }

func hasPrivateMetadata(c *claim.Completion) bool { return slices.ContainsFunc(c.Metadata, isPrivate) }

// statusEntries returns the entries that stay readable, or nil.
func statusEntries(metadata []claim.Pair) (status []claim.Pair) {
	for _, p := range metadata {
		if isStatus(p) {
			status = append(status, p)
		}
	}
	return status
}

var emptySum = sha256.Sum256(nil)

// hasPrivateContent reports whether a plaintext completion has anything that encryption would hide.
// Its body need not be loaded.
func hasPrivateContent(c *claim.Completion) bool {
	bodyStored := c.Omitted == claim.NotOmitted || c.Omitted == claim.BatchBudget
	return bodyStored && c.Sum != emptySum || hasPrivateMetadata(c)
}

// sealMetadata returns the stored form of the metadata.
func (r *recordCipher) sealMetadata(flags byte, metadata []claim.Pair) []claim.Pair {
	plain := codec.AppendMetadata(make([]byte, 0, 256), metadata)
	sealed := r.seal(make([]byte, 0, Overhead+len(plain)), flags, payloadMetadata, plain, nil)
	stored := append(statusEntries(metadata), claim.Pair{Name: encryptedEntry, Value: envelopeText.EncodeToString(sealed)})
	slices.SortFunc(stored, func(a, b claim.Pair) int { return strings.Compare(a.Name, b.Name) })
	return stored
}

// openMetadata reverses sealMetadata.
func (r *recordCipher) openMetadata(stored []claim.Pair) ([]claim.Pair, error) {
	errFormat := func() error {
		return fmt.Errorf("%w: a result's encrypted metadata cannot be read", storage.ErrDamaged)
	}
	at := slices.IndexFunc(stored, func(p claim.Pair) bool { return p.Name == encryptedEntry })
	if at < 0 {
		return nil, errFormat()
	}
	sealed, err := envelopeText.DecodeString(stored[at].Value)
	if err != nil {
		return nil, errFormat()
	}
	e, err := parseEnvelope(sealed)
	if err != nil {
		return nil, err
	}
	plain, err := r.open(&e, payloadMetadata, nil)
	if err != nil {
		return nil, err
	}
	d := codec.NewReader(plain)
	if metadata := d.Metadata(); d.Done() {
		return metadata, nil
	}
	return nil, errFormat()
}
