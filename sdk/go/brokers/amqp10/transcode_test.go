package amqp10

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/Azure/go-amqp"
)

// valueHex is the descriptor that starts an AMQP value section.
const valueHex = "005377"

func unhex(t *testing.T, text string) []byte {
	t.Helper()
	b, err := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// rewrittenBodies maps AMQP encodings that the library cannot decode to the body that a handler
// sees once the adapter has rewritten them. "" means that the body stays unreadable. The first byte is
// the type: 73 char, a1 string, 74, 84 and 94 decimals, c0 list, c1 and d1 map, e0 and f0 array, and
// 00 a described value.
var rewrittenBodies = map[string]string{
	"73 00000041":                                      "A",
	"73 0001f600":                                      "😀",
	"a1 02 41ff":                                       "A\xff",
	"c0 05 01 a302 41ff":                               `["Qf8="]`,
	"74 32800001":                                      "1",
	"74 77f8967f":                                      "9999999E+90",
	"74 00000001":                                      "1E-101",
	"74 f8000000":                                      "-Inf",
	"84 31c0000000000001":                              "1",
	"84 b1800000000004e2":                              "-12.50",
	"84 77fb86f26fc0ffff":                              "9999999999999999E+369",
	"84 7c00000000000000":                              "NaN",
	"94 3034000000000000 00000000000004d2":             "0.001234",
	"94 2ffc3cde6fff9732 de825cd07e96aff2":             "0.1234567890123456789012345678901234",
	"94 6c10000000000000 0000000000000000":             "0",
	"e0 0a 02 73 00000041 00000042":                    `["A","B"]`,
	"e0 08 02 c0 020141 020142":                        `[[true],[false]]`,
	"e0 08 02 00a30175 50 01 02":                       `[{"descriptor":"u","value":1},{"descriptor":"u","value":2}]`,
	"c1 0c 02 7300000041 c0 04 01 a10178":              `{"A":["x"]}`,
	"00 a30175 c0 0b 02 7432800002 7300000041":         `{"descriptor":"u","value":["2","A"]}`,
	"d1 0000000d 00000002 a10161 74 31800005 ffffffff": "",
	"c1 05 02 a001ff 41":                               `[["/w==",true]]`,
	"c1 09 02 00a30175 a001ff 41":                      `[[{"descriptor":"u","value":"/w=="},true]]`, // the library panics on this key
	"f0 00000005 ffffffff 40":                          "",                                           // four billion nulls
	"c0 06 01 73 0000":                                 "",
}

func TestRewrittenBodiesDecodeOrKeepTheirOriginalBytes(t *testing.T) {
	for encoded, want := range rewrittenBodies {
		original := unhex(t, valueHex+encoded)
		var m amqp.Message
		if !decode(decodable(original), &m) {
			t.Fatalf("%s stays undecodable", encoded)
		}
		switch body, _, err := readBodies(&m); {
		case want == "" && (err == nil || !bytes.Equal(body, original)):
			t.Errorf("unreadable %s has the body %x, want an error and the original bytes", encoded, body)
		case want != "" && (err != nil || string(body) != want):
			t.Errorf("%s is %q, want %q", encoded, body, want)
		}
	}
}

// A message that the adapter can read must also have a copy, or it could not be dead-lettered.
// The test changes one random byte of a well-formed message, or of one with the encodings above.
func TestEveryMessageIsDecodableAndHasACopy(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	var seeds [][]byte
	for encoded := range rewrittenBodies {
		seeds = append(seeds, unhex(t, valueHex+encoded), unhex(t, "005374 c1 20 02 a10161"+encoded))
	}
	slices.SortFunc(seeds, bytes.Compare)
	at, text := time.UnixMilli(1), "a"
	plain, err := (&amqp.Message{
		Header: &amqp.MessageHeader{Durable: true, Priority: 1, TTL: time.Second, FirstAcquirer: true, DeliveryCount: 1},
		Properties: &amqp.MessageProperties{
			MessageID: "a", UserID: []byte{1}, To: &text, Subject: &text, ReplyTo: &text, CorrelationID: uint64(1), ContentType: &text,
			ContentEncoding: &text, AbsoluteExpiryTime: &at, CreationTime: &at, GroupID: &text, GroupSequence: new(uint32(1)), ReplyToGroupID: &text,
		},
		Annotations: amqp.Annotations{"a": 1}, ApplicationProperties: map[string]any{"a": "b"}, Data: [][]byte{{1}},
	}).MarshalBinary()
	if err != nil || !isPlain(plain) {
		t.Fatalf("the well-formed message %x is not accepted without rewriting (error %v)", plain, err)
	}
	for n := range 100_000 {
		original := slices.Clone(plain)
		if n%5 == 0 {
			original = slices.Clone(seeds[random.IntN(len(seeds))])
		}
		original[random.IntN(len(original))] = byte(random.Uint32())
		var m amqp.Message
		if !decode(decodable(original), &m) {
			t.Fatalf("%x stays undecodable", original)
		}
		_, _, _ = readBodies(&m) // it must not panic
		if _, err := copyOf(&m, nil).MarshalBinary(); err != nil {
			t.Fatalf("%x has no copy: %v", original, err)
		}
	}
}

// The connection buffers each link's payload, and emits it rewritten with the transfer's last
// frame. An abort or a new attach discards the buffer.
func TestMultiFrameTransferIsReassembledPerLink(t *testing.T) {
	frame := func(channel byte, body string) []byte {
		b := unhex(t, body)
		return slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(8+len(b))), []byte{2, 0, 0, channel}, b)
	}
	// These are performatives: a transfer with more frames to come, a last one, an aborted one, and an attach.
	const (
		more, last = "005314 c0 07 06 43 40404040 41", "005314 c0 02 01 43"
		aborted    = "005314 c0 0b 0a 43 40404040 41 404040 41"
		attach     = "005312 c0 05 02 a10161 43"
	)
	received, want := []byte("AMQP\x00\x01\x00\x00"), []byte("AMQP\x00\x01\x00\x00")
	for _, f := range []struct {
		channel                     byte
		performative, payload, want string
	}{
		// Each frame's payload must be emitted as want. The char "73 00000041" becomes the string "a1 01 41".
		{0, more, "ffff", ""}, {0, aborted, "ff", ""},
		{1, more, "ffff", ""}, {1, attach, "", ""},
		{0, more, valueHex + "7300", ""}, {1, more, valueHex, ""}, {0, "", "", ""}, {0, more, "00", ""},
		{0, last, "0041", valueHex + "a10141"}, {1, last, "41", valueHex + "41"}, {0, last, valueHex + "42", valueHex + "42"},
	} {
		received, want = append(received, frame(f.channel, f.performative+f.payload)...), append(want, frame(f.channel, f.performative+f.want)...)
	}
	conn := &transcodingConn{frames: bufio.NewReader(iotest.OneByteReader(bytes.NewReader(received))), partial: map[linkID][]byte{}}
	if got, err := io.ReadAll(conn); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %x (%v), want %x", got, err, want)
	}
}

func TestListBeyondTheLibrarysLimitIsDecoded(t *testing.T) {
	const items = 70_000
	for _, section := range []string{valueSection, sequenceSection} {
		original := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(append([]byte(section), list32Code), 4+items), items)
		var m amqp.Message
		decode(decodable(append(original, bytes.Repeat([]byte{trueCode}, items)...)), &m)
		if body, _, err := readBodies(&m); err != nil || string(body) != "["+strings.Repeat("true,", items-1)+"true]" {
			t.Errorf("body = %.40s (error %v), want a JSON array of 70,000 trues", body, err)
		}
	}
}
