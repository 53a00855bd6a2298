package wire

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/storage/claim"
)

const (
	limitOutcome      = "OUTCOME_SUCCEEDED or OUTCOME_REJECTED"
	limitOmitted      = "RESULT_OMITTED_TOO_LARGE or unset; only the server sets the other values"
	limitOmittedBody  = "empty when result_omitted is set"
	limitOmittedSum   = "the 32-byte SHA-256 of the omitted result"
	limitSumAlone     = "empty unless result_omitted is set"
	limitMetadataName = "valid UTF-8 with non-empty names"
)

// Completion validates and converts a completion. Call v.Key first, to select the consumer whose
// policy applies. The field argument is the completion's path in the request, for error messages.
func (v *Validator) Completion(m *warifuv1.Completion, field string) (*claim.Completion, *fault.Fault) {
	return completionWithin(v.consumer.Policy.ResultBytesMax, m, field)
}

func completionWithin(resultBytesMax int32, m *warifuv1.Completion, field string) (*claim.Completion, *fault.Fault) {
	c := &claim.Completion{ContentType: m.GetContentType(), Body: m.GetResult()}
	if f := checkCompletion(m, c, resultBytesMax); f != nil {
		return nil, f.Within(field)
	}
	return c, nil
}

func checkCompletion(m *warifuv1.Completion, c *claim.Completion, resultBytesMax int32) *fault.Fault {
	var ok bool
	if c.Outcome, ok = ParseOutcome(m.GetOutcome()); !ok {
		return fault.Invalid("outcome", limitOutcome)
	}
	if len(c.Body) > int(resultBytesMax) {
		return fault.Invalid("result", fmt.Sprintf("at most %d bytes, the result limit of this consumer", resultBytesMax))
	}
	if !plainText(c.ContentType, claim.ContentTypeMax) {
		return fault.Invalid("content_type", limitContentType)
	}
	if f := checkOmission(m, c); f != nil {
		return f
	}
	return checkMetadata(m.GetMetadata(), c)
}

// checkOmission sets c.Omitted and c.Sum. If the result is omitted, it trusts the client's SHA-256.
func checkOmission(m *warifuv1.Completion, c *claim.Completion) *fault.Fault {
	sum := m.GetResultSha256()
	if m.GetResultOmitted() == warifuv1.ResultOmitted_RESULT_OMITTED_UNSPECIFIED {
		if len(sum) != 0 {
			return fault.Invalid("result_sha256", limitSumAlone)
		}
		c.Sum = sha256.Sum256(c.Body)
		return nil
	}
	switch {
	case m.GetResultOmitted() != warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE:
		return fault.Invalid("result_omitted", limitOmitted)
	case len(c.Body) != 0:
		return fault.Invalid("result", limitOmittedBody)
	case len(sum) != len(c.Sum):
		return fault.Invalid("result_sha256", limitOmittedSum)
	}
	c.Omitted, c.Body = claim.TooLarge, nil
	copy(c.Sum[:], sum)
	return nil
}

func checkMetadata(m map[string]string, c *claim.Completion) *fault.Fault {
	if len(m) == 0 {
		return nil
	}
	if len(m) > claim.MetadataMax {
		return fault.Invalid("metadata", limitMetadata)
	}
	size := 0
	c.Metadata = make([]claim.Pair, 0, len(m))
	for name, value := range m {
		if name == "" || !utf8.ValidString(name) || !utf8.ValidString(value) {
			return fault.Invalid("metadata", limitMetadataName)
		}
		size += len(name) + len(value)
		c.Metadata = append(c.Metadata, claim.Pair{Name: name, Value: value})
	}
	if size > claim.MetadataBytesMax {
		return fault.Invalid("metadata", limitMetadataSize)
	}
	slices.SortFunc(c.Metadata, func(a, b claim.Pair) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

// StoredReply holds a stored result and its timestamp in one allocation.
type StoredReply struct {
	result    warifuv1.StoredResult
	completed timestamppb.Timestamp
}

// Fill converts c and returns a message that points into s.
func (s *StoredReply) Fill(c *claim.Completion, endedAt claim.Time) *warifuv1.StoredResult {
	out := &s.result
	out.Outcome = Enum(outcomes[:], c.Outcome)
	out.Result = c.Body
	out.ContentType = c.ContentType
	out.ResultOmitted = Enum(omissions[:], c.Omitted)
	if len(c.Metadata) > 0 {
		out.Metadata = make(map[string]string, len(c.Metadata))
		for _, p := range c.Metadata {
			out.Metadata[p.Name] = p.Value
		}
	}
	if endedAt != 0 {
		setTimestamp(&s.completed, endedAt)
		out.CompletedAt = &s.completed
	}
	return out
}
