package sealed

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/codec"
)

// An envelope has this layout, with sizes in bytes:
//
//	version 1 | flags 1 | data key ID 4, big endian | nonce 12 | AES-256-GCM ciphertext and tag
//
// Each record has a separate AES key: the HMAC-SHA-256 of its identity under the data key. Random
// nonces therefore need to be unique only within a record, and a data key can encrypt any number of
// results.
const (
	envelopeVersion = 1
	headLen         = 1 + 1 + 4
	nonceLen        = 12
	tagLen          = 16
	// Overhead is the number of bytes that encryption adds to a body.
	Overhead = headLen + nonceLen + tagLen
)

const (
	flagZstd    = 1 << iota // the plain bytes are compressed
	flagByFence             // bound to the fence, not the attempt
	flagsKnown  = flagZstd | flagByFence
)

// The payload types. The type is authenticated, so a digest cannot be substituted for a body.
const (
	holdsBody = 'b'
	holdsSum  = 's'
)

var errEnvelope = errors.New("unrecognized encryption envelope format")

// envelope is a parsed envelope. Its slices alias the input.
type envelope struct {
	head       []byte // version, flags, key ID: authenticated
	flags      byte
	id         uint32
	nonce      []byte
	ciphertext []byte
}

// parseEnvelope splits an envelope without authenticating it.
func parseEnvelope(b []byte) (envelope, error) {
	if len(b) < Overhead || b[0] != envelopeVersion || b[1]&^flagsKnown != 0 {
		return envelope{}, fmt.Errorf("%w: %w", storage.ErrDamaged, errEnvelope)
	}
	e := envelope{
		head: b[:headLen], flags: b[1], id: binary.BigEndian.Uint32(b[2:headLen]),
		nonce: b[headLen : headLen+nonceLen], ciphertext: b[headLen+nonceLen:],
	}
	if e.id == 0 {
		return envelope{}, fmt.Errorf("%w: %w", storage.ErrDamaged, errEnvelope)
	}
	return e, nil
}

// binding ties a ciphertext to one grant of an event.
type bind struct {
	attempt claim.AttemptID
	fence   claim.Fence
	byFence bool // bind to the fence instead of the attempt ID
}

// isOperator reports whether an operator, rather than a worker, writes the result.
func (b bind) operator() bool { return b.byFence }

func (b bind) flag() byte {
	if b.byFence {
		return flagByFence
	}
	return 0
}

// bindingOf returns the binding of a record's envelope, given the envelope's flags.
func bindOf(rec *claim.Record, flags byte) bind {
	return bind{attempt: rec.AttemptID, fence: rec.Fence, byFence: flags&flagByFence != 0}
}

// recordCipher encrypts and decrypts the envelopes of one record.
type row struct {
	gcm   cipher.AEAD
	id    uint32
	about []byte // the encoded outcome, content type and metadata, which are authenticated
}

func newRow(dk DataKey, key *claim.Key, b bind, c *claim.Completion, contentType string) (*row, error) {
	mac := hmac.New(sha256.New, dk.secret[:])
	place := make([]byte, 0, 192)
	place = append(place, "warifu result\x00"...)
	place = binary.BigEndian.AppendUint64(place, uint64(key.Tenant)) //nolint:gosec // only the bit pattern matters
	place = codec.AppendBytes(place, key.Consumer)
	place = codec.AppendBytes(place, key.EventID)
	if b.byFence {
		place = append(place, 'f')
		place = binary.BigEndian.AppendUint64(place, uint64(b.fence)) //nolint:gosec // only the bit pattern matters
	} else {
		place = append(place, 'a')
		place = append(place, b.attempt[:]...)
	}
	_, _ = mac.Write(place) // a hash never fails
	var secret [32]byte
	block, err := aes.NewCipher(mac.Sum(secret[:0]))
	if err != nil {
		return nil, err
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	about := append(make([]byte, 0, 64), byte(c.Outcome))
	about = codec.AppendBytes(about, contentType)
	about = codec.AppendMetadata(about, c.Metadata)
	return &row{gcm: gcm, id: dk.ID, about: about}, nil
}

// aad returns the additional authenticated data. sum is the plaintext digest for a body, and nil
// otherwise.
func (r *row) aad(head []byte, holds byte, sum []byte) []byte {
	aad := make([]byte, 0, len(head)+1+len(sum)+len(r.about))
	aad = append(append(aad, head...), holds)
	return append(append(aad, sum...), r.about...)
}

// seal appends an envelope to dst.
func (r *row) seal(dst []byte, flags, holds byte, plain, sum []byte) []byte {
	at := len(dst)
	dst = append(dst, envelopeVersion, flags)
	dst = binary.BigEndian.AppendUint32(dst, r.id)
	var nonce [nonceLen]byte
	_, _ = rand.Read(nonce[:]) // crypto/rand never returns an error
	dst = append(dst, nonce[:]...)
	return r.gcm.Seal(dst, nonce[:], plain, r.aad(dst[at:at+headLen], holds, sum))
}

// open authenticates and decrypts an envelope.
func (r *row) open(e *envelope, holds byte, sum []byte) ([]byte, error) {
	plain, err := r.gcm.Open(nil, e.nonce, e.ciphertext, r.aad(e.head, holds, sum))
	if err != nil {
		return nil, fmt.Errorf("%w: a result failed authentication; it was modified or belongs to another record", storage.ErrDamaged)
	}
	return plain, nil
}
