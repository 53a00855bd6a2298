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

// An envelope is the stored form of an encrypted result. It has this layout, with sizes in bytes:
//
//	version 1 | flags 1 | data key ID 4, big endian | nonce 12 | AES-256-GCM ciphertext and tag
//
// The data key, a secret of the tenant or consumer, is not used directly. Each record has a
// separate AES key: HMAC-SHA-256(data key, tenant + consumer + event ID + attempt ID). Random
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
	flagZstd     = 1 << iota // the plain bytes are compressed
	flagByFence              // the AES key is derived from the fence instead of the attempt ID
	flagMetadata             // the metadata is encrypted; set in the digest's envelope
	flagsKnown   = flagZstd | flagByFence | flagMetadata
)

// An envelope holds a result's body, the body's SHA-256 or the metadata. The type is authenticated,
// so one cannot be substituted for another.
const (
	payloadBody     = 'b'
	payloadSum      = 's'
	payloadMetadata = 'm'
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
type binding struct {
	attempt claim.AttemptID
	fence   claim.Fence
	byFence bool   // bind to the fence instead of the attempt ID
	step    string // if set, bind to this step instead, whose result outlasts its grant
}

// isOperator reports whether an operator, rather than a worker, writes the result. Only an
// operator's results are bound to the fence.
func (b binding) isOperator() bool { return b.byFence }

func (b binding) flag() byte {
	if b.byFence {
		return flagByFence
	}
	return 0
}

func bindingOf(rec *claim.Record, flags byte) binding {
	return binding{attempt: rec.AttemptID, fence: rec.Fence, byFence: flags&flagByFence != 0}
}

// recordCipher encrypts and decrypts the envelopes of one record.
type recordCipher struct {
	gcm   cipher.AEAD
	id    uint32
	attrs []byte // see authenticate
}

func newRecordCipher(dk DataKey, key *claim.Key, b binding) (*recordCipher, error) {
	mac := hmac.New(sha256.New, dk.secret[:])
	identity := make([]byte, 0, 192)
	identity = append(identity, "warifu result\x00"...)
	identity = binary.BigEndian.AppendUint64(identity, uint64(key.Tenant)) //nolint:gosec // only the bit pattern matters
	identity = codec.AppendBytes(identity, key.Consumer)
	identity = codec.AppendBytes(identity, key.EventID)
	switch {
	case b.step != "":
		identity = codec.AppendBytes(append(identity, 's'), b.step)
	case b.byFence:
		identity = append(identity, 'f')
		identity = binary.BigEndian.AppendUint64(identity, uint64(b.fence)) //nolint:gosec // only the bit pattern matters
	default:
		identity = append(identity, 'a')
		identity = append(identity, b.attempt[:]...)
	}
	_, _ = mac.Write(identity) // a hash never fails
	var secret [32]byte
	block, err := aes.NewCipher(mac.Sum(secret[:0]))
	if err != nil {
		return nil, err
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		return nil, err
	}
	return &recordCipher{gcm: gcm, id: dk.ID}, nil
}

// authenticate ties the envelopes of the digest and the body to c's outcome, content type and
// metadata. c has its original content type, and its metadata in the stored form.
func (r *recordCipher) authenticate(c *claim.Completion) {
	attrs := append(make([]byte, 0, 64), byte(c.Outcome))
	attrs = codec.AppendBytes(attrs, c.ContentType)
	r.attrs = codec.AppendMetadata(attrs, c.Metadata)
}

// aad returns the additional authenticated data. If the payload is a body, sum is the SHA-256 of
// its plaintext. Otherwise sum is nil.
func (r *recordCipher) aad(head []byte, payloadType byte, sum []byte) []byte {
	aad := make([]byte, 0, len(head)+1+len(sum)+len(r.attrs))
	aad = append(append(aad, head...), payloadType)
	if payloadType == payloadMetadata { // this envelope is itself part of attrs
		return aad
	}
	return append(append(aad, sum...), r.attrs...)
}

// seal appends an envelope to dst.
func (r *recordCipher) seal(dst []byte, flags, payloadType byte, plain, sum []byte) []byte {
	at := len(dst)
	dst = append(dst, envelopeVersion, flags)
	dst = binary.BigEndian.AppendUint32(dst, r.id)
	var nonce [nonceLen]byte
	_, _ = rand.Read(nonce[:]) // crypto/rand never returns an error
	dst = append(dst, nonce[:]...)
	return r.gcm.Seal(dst, nonce[:], plain, r.aad(dst[at:at+headLen], payloadType, sum))
}

func (r *recordCipher) open(e *envelope, payloadType byte, sum []byte) ([]byte, error) {
	plain, err := r.gcm.Open(nil, e.nonce, e.ciphertext, r.aad(e.head, payloadType, sum))
	if err != nil {
		return nil, fmt.Errorf("%w: a result failed authentication; it was modified or belongs to another record", storage.ErrDamaged)
	}
	return plain, nil
}
