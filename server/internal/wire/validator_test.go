package wire

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
)

// The tables map package claim's enums to the protobuf enums. Only UNSPECIFIED may repeat.
func TestEnumTablesUseEveryWireValueExactlyOnce(t *testing.T) {
	t.Parallel()
	check := func(what string, wire []int32, wireNames map[int32]string, skip ...int32) {
		t.Helper()
		seen := map[int32]bool{}
		for _, w := range wire {
			if seen[w] && w != 0 {
				t.Errorf("%s: two values map to %s", what, wireNames[w])
			}
			seen[w] = true
		}
		for _, s := range skip {
			seen[s] = true
		}
		for number, name := range wireNames {
			if !seen[number] {
				t.Errorf("%s: no value maps to %s", what, name)
			}
		}
	}
	check("decision", numbers(decisions[:]), warifuv1.Decision_name)
	check("takeover", numbers(takeovers[:]), warifuv1.Takeover_name)
	check("state", numbers(states[:]), warifuv1.State_name, 0)
	check("status", numbers(statuses[:]), warifuv1.Status_name)
	check("outcome", numbers(outcomes[:]), warifuv1.Outcome_name)
	check("omission", numbers(omissions[:]), warifuv1.ResultOmitted_name)
}

func numbers[E ~int32](values []E) (out []int32) {
	for _, w := range values {
		out = append(out, int32(w))
	}
	return out
}

// A message must not change once it has been returned.
func TestEqualConsecutiveTimesShareOneMessage(t *testing.T) {
	t.Parallel()
	w := &Times{}
	var spans []*durationpb.Duration
	var instants []*timestamppb.Timestamp
	seconds := []int64{0, 0, 30, 30, 60, 30, 0}
	for _, s := range seconds {
		spans = append(spans, w.duration(time.Duration(s)*time.Second))
		instants = append(instants, w.timestamp(claim.Time(s*microsPerSecond)))
	}
	for i, s := range seconds {
		if spans[i].GetSeconds() != s || instants[i].GetSeconds() != s {
			t.Errorf("item %d = %v and %v, want %d s", i, spans[i], instants[i], s)
		}
		if same := i > 0 && s == seconds[i-1]; same && (spans[i] != spans[i-1] || instants[i] != instants[i-1]) {
			t.Errorf("item %d equals its predecessor but does not share its message", i)
		}
	}
}
