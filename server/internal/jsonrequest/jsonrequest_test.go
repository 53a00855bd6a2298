package jsonrequest

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
)

func newRequest(t *testing.T, method string) proto.Message {
	t.Helper()
	found, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("warifu.v1." + method + "Request"))
	if err != nil {
		t.Fatal(err)
	}
	return found.New().Interface()
}

// The error must name field, and its text must contain hint. "*" replaces the name of an unknown parent field.
func TestInvalidOrMisspelledFieldIsRejectedWithAHint(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ method, body, field, hint string }{
		{"Claim", `{"eventTim":"2020-01-01T00:00:00Z"}`, "eventTim", `"eventTime"`},
		{"Claim", `{"lease":"5m"}`, "lease", `"300s"`},
		{"Claim", `{"lease":5m}`, "lease", `"300s"`},
		{"Claim", `{"eventId":order-1}`, "eventId", "double quotes"},
		{"Complete", `{"completion":{"outcome":rejected}}`, "completion.outcome", "OUTCOME_REJECTED"},
		{"Claim", `{"lease":300}`, "lease", `"300s"`},
		{"Claim", "\ufeff" + `{"eventTime":"2027-01-31"}`, "eventTime", "2027-01-31T12:00:00Z"},
		{"Claim", `{"lease":null,"eventId":4711}`, "eventId", "string"},
		{"Complete", `{"completion":{"outcome":"succeeded","result":"reserved 3"}}`, "completion.result", "base64"},
		{"Complete", `{"fence":1.5}`, "fence", "whole number"},
		{"BatchClaim", `{"items":[{"lease":"1s"},{"lease":"1h"}]}`, "items[1].lease", `"300s"`},
		{"Claim", `{"evnetTime":1}`, "evnetTime", `"eventTime"`},
		{"Claim", `{"EventID":"e"}`, "EventID", `"eventId"`},
		{"Claim", `{"\u0064igest":{}}`, "digest", `"digests"`},
		{"Claim", `{"leaseMs":1}`, "leaseMs", `"lease"`},
		{"Claim", `{"time":1}`, "time", `"eventTime"`},
		{"Claim", `{"completion":{}}`, "completion", `"record"`},
		{"Claim", `{"a":1,"b":1,"c":1,"d":1,"e":1,"f":1,"g":1,"h":1,"i":1,"leas":1}`, "leas", `"lease"`},
		{"Complete", `{"completion":{"body":"eA=="}}`, "completion.body", `"completion.result"`},
		{"Complete", `{"body":"eA=="}`, "body", `"completion.result"`},
		{"Complete", `{"completion":{"fence":1}}`, "completion.fence", `"fence"`},
		{"BatchClaim", `{"items":[{},{"digest":[]}]}`, "items[1].digest", `"items[].digests"`},
		{"BatchClaim", `{"lease":"1s"}`, "lease", `"items[].lease"`},
		{"PutConsumer", `{"policy":{"maxAttempts":1}}`, "policy.maxAttempts", `"policy.attemptsMax"`},
		{"DeleteConsumer", `{"dryRun":true}`, "dryRun", `"change.dryRun"`},
		{"DeleteConsumer", `{"change.dryRun":true}`, "*.dryRun", `"change.dryRun"`},
		{"DeleteConsumer", `{"options":{"dry_run":true}}`, "*.dry_run", `"change.dryRun"`},
		{"ResolveClaims", `{"filter":{"outcome":"REJECTED"}}`, "*.outcome", `"outcomes"`},
		{"ResolveClaims", `{"reference":"key"}`, "reference", ""},
		{"ForgetClaim", `{"dryRun":true}`, "dryRun", ""},
		{"ForgetClaim", `{"change":{"dryRun":true}}`, "*.dryRun", ""},
		{"ResolveClaims", `{"outcomes":["rejected","FAILED"]}`, "outcomes[1]", "OUTCOME_SUCCEEDED, OUTCOME_REJECTED"},
	} {
		_, err := Unmarshal([]byte(c.body), newRequest(t, c.method))
		var f *fault.Fault
		if !errors.As(err, &f) || f.Reason != warifuv1.Reason_REASON_INVALID_FIELD || f.Field != c.field || !strings.Contains(f.Limit, c.hint) {
			t.Errorf("%s %s: %v; want field %s with %s", c.method, c.body, err, c.field, c.hint)
		}
	}
}

func TestSyntaxErrorOutsideAValueBlamesNoField(t *testing.T) {
	t.Parallel()
	for _, body := range []string{`{"eventId" "e"}`, `{"eventI"d":"e"}`, `{"eventId":"e`, `{"eventId":`, `{"eventId":"e",}`} {
		_, err := Unmarshal([]byte(body), newRequest(t, "Claim"))
		if _, blamed := errors.AsType[*fault.Fault](err); err == nil || blamed {
			t.Errorf("%s: %v, want a syntax error", body, err)
		}
	}
}

// Unknown fields that resemble no real field are ignored and listed, up to 8 of them.
func TestUnrelatedUnknownFieldsAreIgnoredAndReported(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ method, body, ignored string }{
		{"Claim", `{"event_id":"a\\\"}\\", "onUnavailable" : null ,"record":{"outcome":1.0 ,"metadata":{"body":"x"}}}`, ""},
		{"Claim", `{"eventType":"paid","traceId":[{"a":"]"}],"":1}`, "eventType traceId ?"},
		{"Claim", `{"payload":{"id":1,"value":2,"eventId":"e"},"eventId":"e"}`, "payload"},
		{"Complete", `{"fence":"1","attempt":1,"leaseRemaining":"1s"}`, "attempt leaseRemaining"},
		{"BatchClaim", `{"items":[{"topic":1},{"topic":2}]}`, "items[].topic"},
		{"ForgetClaim", `{"dryRun":false}`, "dryRun"},
		{"ListClaims", `{"dryRun":true}`, "dryRun"},
		{"Lookup", `{"a":1,"b":1,"c":1,"d":1,"e":1,"f":1,"g":1,"h":1,"i":1}`, "a b c d e f g h"},
		{"Lookup", `{"` + strings.Repeat("x", 5000) + `":1}`, strings.Repeat("x", nameBytesMax)},
	} {
		got, want := newRequest(t, c.method), newRequest(t, c.method)
		ignored, err := Unmarshal([]byte(c.body), got)
		err = errors.Join(err, protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(c.body), want))
		if err != nil || !proto.Equal(got, want) || strings.Join(ignored, " ") != c.ignored {
			t.Errorf("%s %s: got %v, ignored %q, error %v; want %v, ignored %q", c.method, c.body, got, ignored, err, want, c.ignored)
		}
	}
}

// nested returns a JSON request that has only one member, at the position of f.
func nested(f *field, name, value string) []byte {
	for ; f.parent != nil; f, name = f.parent, f.parent.name {
		if f.list {
			value = "[" + value + "]"
		}
		value = fmt.Sprintf("{%q:%s}", name, value)
	}
	return []byte(value)
}

func TestEveryRequestRejectsMiscasedFieldsAndUnknownEnums(t *testing.T) {
	t.Parallel()
	enums := 0
	protoregistry.GlobalTypes.RangeMessages(func(m protoreflect.MessageType) bool {
		if name := string(m.Descriptor().FullName()); !strings.HasPrefix(name, "warifu.v1.") || !strings.HasSuffix(name, "Request") {
			return true
		}
		for _, f := range schemaOf(m.Descriptor()).all {
			body := nested(f, strings.ToUpper(f.name), "1")
			if _, err := Unmarshal(body, m.New().Interface()); err == nil || !strings.Contains(err.Error(), strconv.Quote(f.path)) {
				t.Errorf("%s: error = %v, want one that suggests %q", body, err, f.path)
			}
			if f.enum != nil {
				enums++
				checkEnum(t, m, f)
			}
		}
		return true
	})
	if enums == 0 {
		t.Error("no enum was checked")
	}
}

func checkEnum(t *testing.T, m protoreflect.MessageType, f *field) {
	t.Helper()
	for _, value := range []string{`"NONSENSE"`, `""`, `"1"`, `99`, `-1`, `true`} {
		if _, err := Unmarshal(nested(f, f.name, value), m.New().Interface()); err == nil {
			t.Errorf("%s accepts the invalid value %s", f.path, value)
		}
	}
	for name := range f.enum.canonical {
		want := m.New().Interface()
		if err := protojson.Unmarshal(nested(f, f.name, strconv.Quote(name)), want); err != nil {
			t.Fatal(err)
		}
		accepted := 0
		for rest, more := strings.ToLower(name), true; more; _, rest, more = strings.Cut(rest, "_") {
			got := m.New().Interface()
			if _, err := Unmarshal(nested(f, f.name, strconv.Quote(rest)), got); err == nil && proto.Equal(got, want) {
				accepted++
			}
		}
		if accepted != 2 {
			t.Errorf("%s: %d forms of %s are accepted, want the full and the short one", f.path, accepted, name)
		}
	}
}

const claimJSON = `{"consumer":"billing","eventId":"order-1001","attemptId":"0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a01",` +
	`"digests":[{"scheme":"sha256/v1","value":"cmVzZXJ2ZWQgMw=="}],"eventTime":"2027-01-01T00:00:00Z","onUnavailable":"ON_UNAVAILABLE_FAIL_OPEN"}`

// The result must agree with protojson.
func FuzzUnmarshal(f *testing.F) {
	for _, seed := range []string{claimJSON, claimJSON[:40], `{"x":{"y":["\\",{}]},"record":{"outcome":"rejected"}}`, `{"a"`, `[]`, `{"x":}`, `{}{}`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		got, want := &warifuv1.ClaimRequest{}, &warifuv1.ClaimRequest{}
		s := schemaOf(got.ProtoReflect().Descriptor())
		c := checker{scanner: new(scanner).reset(data), data: data, schema: s, present: make([]bool, len(s.all))}
		invalid := c.request()
		ignored, err := Unmarshal(data, got)
		strict := protojson.Unmarshal(data, want)
		if strict == nil && invalid == nil && (err != nil || len(ignored) > 0 || !proto.Equal(got, want)) {
			t.Fatalf("got %v, ignored %q, error %v; want protojson's %v", got, ignored, err, want)
		}
		if strict != nil && err == nil && len(ignored) == 0 && c.rewritten == nil {
			t.Fatalf("the input was accepted silently, but protojson reports %v", strict)
		}
	})
}

func BenchmarkUnmarshal(b *testing.B) {
	data := []byte(claimJSON)
	for name, decode := range map[string]func([]byte, proto.Message) error{
		"protojson": protojson.Unmarshal,
		"checked":   func(data []byte, m proto.Message) error { _, err := Unmarshal(data, m); return err },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if err := decode(data, &warifuv1.ClaimRequest{}); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
