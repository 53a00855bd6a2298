package codec

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

// largestBatch has as many items, digests and metadata entries as the API allows.
func largestBatch() *warifuv1.BatchClaimRequest {
	m := &warifuv1.BatchClaimRequest{}
	for range claim.BatchItemsMax {
		item := &warifuv1.ClaimRequest{Record: &warifuv1.Completion{Metadata: map[string]string{}}}
		for i := range claim.DigestsMax {
			item.Digests = append(item.Digests, &warifuv1.Digest{Scheme: fmt.Sprint(i), Value: []byte{1}})
		}
		for i := range claim.MetadataMax {
			item.Record.Metadata[fmt.Sprint(i)] = ""
		}
		m.Items = append(m.Items, item)
	}
	return m
}

// field encodes one length-delimited protobuf field, repeated n times.
func field(number protowire.Number, value []byte, n int) []byte {
	one := protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), value)
	return bytes.Repeat(one, n)
}

// A small request can decode into very many messages. The codec counts them first.
func TestBinaryRequestWithTooManySubmessagesIsRefused(t *testing.T) {
	t.Parallel()
	pad := field(15, make([]byte, 30_000), 1) // makes the request long enough to be counted
	// The numbers are protobuf fields: 1 is a batch's items, 4 is a claim's digests or a completion's
	// metadata, 8 is the completion inside a claim, and 5 is the one inside a CompleteRequest.
	rows := []struct {
		name    string
		data    []byte
		into    proto.Message
		refused bool
	}{
		{"items", field(1, nil, messagesMax+1), &warifuv1.BatchClaimRequest{}, true},
		{"items at the bound", append(field(1, nil, messagesMax), pad...), &warifuv1.BatchClaimRequest{}, false},
		{"completions", field(1, nil, messagesMax+1), &warifuv1.BatchCompleteRequest{}, true},
		{"extensions", field(1, nil, messagesMax+1), &warifuv1.ExtendRequest{}, true},
		{"saves", field(1, nil, messagesMax+1), &warifuv1.SaveRequest{}, true},
		{"reported runs", field(1, nil, messagesMax+1), &warifuv1.ReconcileRequest{}, true},
		{"digests of one claim", field(4, nil, messagesMax+1), &warifuv1.ClaimRequest{}, true},
		{"digests of an item", field(1, field(4, nil, messagesMax), 1), &warifuv1.BatchClaimRequest{}, true},
		{"digests spread", field(1, field(4, nil, 30), 500), &warifuv1.BatchClaimRequest{}, true},
		{"metadata of a record", field(8, field(4, nil, messagesMax+1), 1), &warifuv1.ClaimRequest{}, true},
		{"metadata of records that merge", field(8, field(4, nil, 2), messagesMax), &warifuv1.ClaimRequest{}, true},
		{"metadata of a completion", field(5, field(4, nil, messagesMax+1), 1), &warifuv1.CompleteRequest{}, true},
		{"items with tags of two bytes", bytes.Repeat([]byte{0x8a, 0x00, 0}, messagesMax+1), &warifuv1.BatchClaimRequest{}, true},
		{"items after an unknown field", append([]byte{0x10, 1}, field(1, nil, messagesMax+1)...), &warifuv1.BatchClaimRequest{}, true},
		{"metadata of a batch", field(1, field(5, field(4, nil, 30), 1), 500), &warifuv1.BatchCompleteRequest{}, true},
		{"one long field", field(2, make([]byte, 1<<20), 1), &warifuv1.ClaimRequest{}, false},
		{"malformed", append(field(1, nil, 10), bytes.Repeat([]byte{0xff}, 1<<20)...), &warifuv1.BatchClaimRequest{}, false},
		{"other messages", field(1, nil, messagesMax+1), &warifuv1.LookupRequest{}, false},
	}
	for _, row := range rows {
		err := NewBinary().UnmarshalRead(t.Context(), bytes.NewBuffer(row.data), row.into)
		var f *fault.Fault
		if got := errors.As(err, &f); got != row.refused || got && f.Limit != limitRequest {
			t.Errorf("%s: error = %v, want refused for its size = %v", row.name, err, row.refused)
		}
	}
}

func TestJSONRequestWithTooManyTokensIsRefused(t *testing.T) {
	t.Parallel()
	items := func(item string, n int) string {
		return `{"items":[` + strings.TrimSuffix(strings.Repeat(item+",", n), ",") + "]}"
	}
	for _, row := range []struct {
		name, text string
		want       bool
	}{
		{"items", items("{}", tokensMax), true},
		{"digests", items(`{"digests":[{},{},{},{},{},{},{},{},{},{}]}`, 3000), true},
		{"metadata", `{"items":[{"record":{"metadata":{` + strings.Repeat(`"a":"",`, tokensMax) + `"b":""}}}]}`, true},
		{"items below the limit", items("{}", tokensMax-2), false},
		{"braces in a string", items(`{"eventId":"`+strings.Repeat("{:", tokensMax)+`"}`, 1), false},
		{"braces after an escaped quote", items(`{"eventId":"\"`+strings.Repeat("{:", tokensMax)+`"}`, 1), false},
		{"braces after an escaped backslash", `{"eventId":"\\","x":[` + strings.Repeat("{:", tokensMax), true},
	} {
		if got := excessiveJSON([]byte(row.text)); got != row.want {
			t.Errorf("%s: excessiveJSON = %v, want %v", row.name, got, row.want)
		}
	}
}

func TestLargestValidBatchIsDecoded(t *testing.T) {
	t.Parallel()
	m := largestBatch()
	binary, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	text, err := protojson.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	got := &warifuv1.BatchClaimRequest{}
	if err := NewBinary().UnmarshalRead(t.Context(), bytes.NewBuffer(binary), got); err != nil || !proto.Equal(got, m) {
		t.Errorf("binary: the batch did not survive a round trip (error %v)", err)
	}
	got = &warifuv1.BatchClaimRequest{}
	if err := NewJSON().UnmarshalRead(t.Context(), bytes.NewBuffer(text), got); err != nil || !proto.Equal(got, m) {
		t.Errorf("JSON: the batch did not survive a round trip (error %v)", err)
	}
	if n := schemas[reflect.TypeOf(m)].scan(binary).messages; n != messagesMax {
		t.Errorf("a full batch counts %d messages, want %d", n, messagesMax)
	}
	// For any source other than a bytes.Buffer, the codec falls back to the standard one.
	got = &warifuv1.BatchClaimRequest{}
	if err := NewBinary().UnmarshalRead(t.Context(), bytes.NewReader(binary), got); err != nil || !proto.Equal(got, m) {
		t.Errorf("from a reader: the batch did not survive a round trip (error %v)", err)
	}
}

// This compares the scanner's schemas with the protobuf descriptors. An uncounted field
// would escape the size limit.
func TestEveryRepeatedMessageFieldOfARequestIsCounted(t *testing.T) {
	t.Parallel()
	requests := []proto.Message{&warifuv1.ListClaimsRequest{}}
	methods := warifuv1.File_warifu_v1_claim_proto.Services().ByName("ClaimService").Methods()
	for i := range methods.Len() {
		input, err := protoregistry.GlobalTypes.FindMessageByName(methods.Get(i).Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		requests = append(requests, input.New().Interface())
	}
	for _, m := range requests {
		checkRepeatedFieldsCounted(t, m.ProtoReflect().Descriptor(), schemas[reflect.TypeOf(m)])
	}
}

func checkRepeatedFieldsCounted(t *testing.T, d protoreflect.MessageDescriptor, s *schema) {
	t.Helper()
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		number := int(f.Number())
		repeated := f.Message() != nil && (f.IsList() || f.IsMap())
		if repeated && (number >= fieldNumberLimit || s == nil || !s.repeated[number]) {
			t.Errorf("%s is a repeated message and is not counted", f.FullName())
		}
		if f.Message() == nil || f.IsMap() || strings.HasPrefix(string(f.Message().FullName()), "google.protobuf.") {
			continue
		}
		var within *schema
		if s != nil && number < fieldNumberLimit {
			within = s.nested[number]
		}
		checkRepeatedFieldsCounted(t, f.Message(), within)
	}
}
