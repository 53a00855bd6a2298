package server_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/storagetest"
)

// limitRow tests one limit. Claims within it are served. Claims beyond it are
// rejected with the field and the limit, and nothing is written.
type limitRow struct {
	name   string
	field  string
	limit  string
	within []func(*warifuv1.ClaimRequest)
	beyond []func(*warifuv1.ClaimRequest)
}

type edits = []func(*warifuv1.ClaimRequest)

func withConsumer(s string) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.Consumer = s }
}

func withEventID(s string) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.EventId = s }
}

func withAttempt(s string) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.AttemptId = s }
}

func withLease(d time.Duration) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.Lease = durationpb.New(d) }
}

func withRawLease(seconds int64, nanos int32) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.Lease = &durationpb.Duration{Seconds: seconds, Nanos: nanos} }
}

func withWait(d time.Duration) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.Wait = durationpb.New(d) }
}

func withEventTime(at time.Time) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) { m.EventTime = timestamppb.New(at) }
}

func withDigest(scheme string, size int) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) {
		m.Digests = append(m.Digests, &warifuv1.Digest{Scheme: scheme, Value: make([]byte, size)})
	}
}

func withDigests(n int) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) {
		for i := range n {
			withDigest(fmt.Sprintf("scheme-%d", i), 32)(m)
		}
	}
}

func combine(fs ...func(*warifuv1.ClaimRequest)) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) {
		for _, f := range fs {
			f(m)
		}
	}
}

func withRecord(edit func(*warifuv1.Completion)) func(*warifuv1.ClaimRequest) {
	return func(m *warifuv1.ClaimRequest) {
		m.Record = succeeded("")
		edit(m.Record)
	}
}

// withMetadata adds a completion with n metadata entries of size bytes in total.
func withMetadata(n, size int) func(*warifuv1.ClaimRequest) {
	return withRecord(func(c *warifuv1.Completion) {
		c.Metadata = map[string]string{}
		for i := range n {
			c.Metadata[fmt.Sprintf("%02d", i)] = ""
		}
		if n > 0 {
			c.Metadata["00"] = strings.Repeat("v", size-2*n)
		}
	})
}

// withOmittedResult adds a completion with the omission reason, the body and a checksum of sum bytes.
func withOmittedResult(why warifuv1.ResultOmitted, body string, sum int) func(*warifuv1.ClaimRequest) {
	return withRecord(func(c *warifuv1.Completion) {
		c.ResultOmitted, c.Result, c.ResultSha256 = why, []byte(body), make([]byte, sum)
	})
}

const tooLarge = warifuv1.ResultOmitted_RESULT_OMITTED_TOO_LARGE

// The consumers "held", "signed", "dated", "small" and "tight" each have the policy that their
// row's message describes.
func limitRows() []limitRow {
	start := storagetest.Start
	return []limitRow{
		{
			"consumer", "consumer", "1-128 characters of [A-Za-z0-9._/-]",
			edits{withConsumer("a"), withConsumer(strings.Repeat("z", 128)), withConsumer("A.z_0/9-")},
			edits{withConsumer(""), withConsumer(strings.Repeat("z", 129)), withConsumer("a b"), withConsumer("naïve"), withConsumer("a\x00"), withConsumer("a\n"), withConsumer("a:b")},
		},
		{
			"event ID", "event_id", "1-512 bytes of UTF-8 without NUL",
			edits{withEventID("e"), withEventID(strings.Repeat("é", 256)), withEventID(" \n\u2028"), withEventID("\U0010FFFF")},
			edits{withEventID(""), withEventID(strings.Repeat("e", 513)), withEventID(strings.Repeat("é", 257)), withEventID("a\x00b"), withEventID("\xff"), withEventID("\xed\xa0\x80")},
		},
		{
			"attempt ID", "attempt_id", "a non-nil UUID (36 characters or 32 hexadecimal digits)",
			edits{withAttempt(""), withAttempt(attemptA), withAttempt(strings.ToUpper(attemptA)), withAttempt(strings.ReplaceAll(attemptA, "-", "")), withAttempt("00000000-0000-0000-0000-000000000001")},
			edits{
				withAttempt("00000000-0000-0000-0000-000000000000"), withAttempt(strings.Repeat("0", 32)), withAttempt("x"), withAttempt("{" + attemptA + "}"),
				withAttempt("urn:uuid:" + attemptA), withAttempt(attemptA[:35]), withAttempt(attemptA + "0"), withAttempt("0e1a5b527c26-4b6e-9d5c-4a6f-3a0f2a01"),
				withAttempt("0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a0g"), withAttempt("0e1a5b52-7c26-4b6e-9d5c-4a6f3a0f2a-1"), withAttempt(strings.Repeat("-", 36)),
			},
		},
		{
			"attempt ID of HOLD", "attempt_id", "a client-generated UUID, because this consumer's on_lease_loss is HOLD",
			edits{combine(withConsumer("held"), withAttempt(attemptA))}, edits{combine(withConsumer("held"), withAttempt(""))},
		},
		{
			"digest count", "digests", "at most 8 digests",
			edits{withDigests(0), withDigests(1), withDigests(8)}, edits{withDigests(9), withDigests(100)},
		},
		{
			"digest required", "digests", "set, because this consumer requires a digest",
			edits{combine(withConsumer("signed"), withDigests(1))}, edits{withConsumer("signed")},
		},
		{
			"event time required", "event_time", "set, because this consumer requires an event time",
			edits{combine(withConsumer("dated"), withEventTime(start))}, edits{withConsumer("dated")},
		},
		{
			"digest scheme", "digests[0].scheme", "1-64 characters without control characters",
			edits{withDigest("s", 32), withDigest(strings.Repeat("ü", 64), 32), withDigest("jcs-sha256/order.v2", 32)},
			edits{withDigest("", 32), withDigest(strings.Repeat("s", 65), 32), withDigest("a\n", 32), withDigest("\xff", 32), withDigest("a\x7f", 32)},
		},
		{
			"digest value", "digests[1].value", "1-64 bytes",
			edits{combine(withDigest("a", 32), withDigest("b", 1)), combine(withDigest("a", 32), withDigest("b", 64))},
			edits{combine(withDigest("a", 32), withDigest("b", 0)), combine(withDigest("a", 32), withDigest("b", 65))},
		},
		{
			"digest scheme twice", "digests[2].scheme", "unique within the claim",
			edits{combine(withDigest("a", 1), withDigest("b", 1), withDigest("A", 1))}, edits{combine(withDigest("a", 1), withDigest("b", 1), withDigest("a", 1))},
		},
		{
			"lease", "lease", "1s-1d",
			edits{withLease(time.Second), withLease(24 * time.Hour)},
			edits{
				withLease(0), withLease(-time.Second), withLease(time.Second - 1), withLease(24*time.Hour + 1),
				withRawLease(math.MaxInt64, 0), withRawLease(math.MinInt64, 0), withRawLease(1, 2_000_000_000), withRawLease(1, -1), withRawLease(315_576_000_000, 0),
			},
		},
		{
			"lease of the consumer", "lease", "at most 1m, the maximum lease of this consumer",
			edits{combine(withConsumer("small"), withLease(time.Minute))}, edits{combine(withConsumer("small"), withLease(time.Minute+1))},
		},
		{
			"event time", "event_time", "a valid time after 1970-01-01T00:00:00Z",
			edits{withEventTime(start), withEventTime(time.UnixMicro(1))},
			edits{
				withEventTime(time.Unix(0, 0)), withEventTime(time.Unix(-1, 0)), withEventTime(time.UnixMicro(0).Add(999)),
				func(m *warifuv1.ClaimRequest) { m.EventTime = &timestamppb.Timestamp{Seconds: 1, Nanos: -1} },
				func(m *warifuv1.ClaimRequest) { m.EventTime = &timestamppb.Timestamp{Seconds: math.MaxInt64} },
			},
		},
		{
			"event time in the future", "event_time", "at most 5m in the future",
			edits{withEventTime(start.Add(5 * time.Minute))}, edits{withEventTime(start.Add(5*time.Minute + time.Microsecond)), withEventTime(start.AddDate(1000, 0, 0))},
		},
		{
			"event time in the future, short retention", "event_time", "at most 5s in the future",
			edits{combine(withConsumer("tight"), withEventTime(start.Add(5*time.Second)))}, edits{combine(withConsumer("tight"), withEventTime(start.Add(5*time.Second+time.Microsecond)))},
		},
		{
			"wait", "wait", "0s-30s",
			edits{withWait(0), withWait(30 * time.Second)}, edits{withWait(-1), withWait(30*time.Second + 1), func(m *warifuv1.ClaimRequest) {
				m.Wait = &durationpb.Duration{Seconds: math.MaxInt64}
			}},
		},
		{
			"outcome", "record.outcome", "OUTCOME_SUCCEEDED or OUTCOME_REJECTED",
			edits{withRecord(func(c *warifuv1.Completion) { c.Outcome = warifuv1.Outcome_OUTCOME_REJECTED })},
			edits{withRecord(func(c *warifuv1.Completion) { c.Outcome = 0 }), withRecord(func(c *warifuv1.Completion) { c.Outcome = 9 })},
		},
		{
			"result", "record.result", "at most 262144 bytes, the result limit of this consumer",
			edits{withRecord(func(c *warifuv1.Completion) { c.Result = make([]byte, claim.ResultBytesDefault) })},
			edits{withRecord(func(c *warifuv1.Completion) { c.Result = make([]byte, claim.ResultBytesDefault+1) })},
		},
		{
			"result of the consumer", "record.result", "at most 16 bytes, the result limit of this consumer",
			edits{combine(withConsumer("small"), withRecord(func(c *warifuv1.Completion) { c.Result = make([]byte, 16) }))},
			edits{combine(withConsumer("small"), withRecord(func(c *warifuv1.Completion) { c.Result = make([]byte, 17) }))},
		},
		{
			"content type", "record.content_type", "at most 255 characters without control characters",
			edits{withRecord(func(c *warifuv1.Completion) { c.ContentType = strings.Repeat("t", 255) })},
			edits{
				withRecord(func(c *warifuv1.Completion) { c.ContentType = strings.Repeat("t", 256) }),
				withRecord(func(c *warifuv1.Completion) { c.ContentType = "text/plain\r\nSet-Cookie: a" }),
			},
		},
		{
			"metadata entries", "record.metadata", "at most 16 entries",
			edits{withMetadata(0, 0), withMetadata(16, 100)}, edits{withMetadata(17, 100)},
		},
		{
			"metadata bytes", "record.metadata", "at most 4096 bytes of names and values in total",
			edits{withMetadata(4, 4096)}, edits{withMetadata(4, 4097)},
		},
		{
			"metadata names", "record.metadata", "valid UTF-8 with non-empty names",
			edits{withMetadata(1, 3)},
			edits{
				withRecord(func(c *warifuv1.Completion) { c.Metadata = map[string]string{"": "v"} }),
				withRecord(func(c *warifuv1.Completion) { c.Metadata = map[string]string{"n": "\xff"} }),
			},
		},
		{
			"omitted reason", "record.result_omitted", "RESULT_OMITTED_TOO_LARGE or unset; only the server sets the other values",
			edits{withOmittedResult(tooLarge, "", 32)},
			edits{withOmittedResult(warifuv1.ResultOmitted_RESULT_OMITTED_SHREDDED, "", 32), withOmittedResult(warifuv1.ResultOmitted_RESULT_OMITTED_BATCH_BUDGET, "", 32), withOmittedResult(77, "", 32)},
		},
		{
			"omitted body", "record.result", "empty when result_omitted is set",
			nil, edits{withOmittedResult(tooLarge, "x", 32)},
		},
		{
			"omitted digest", "record.result_sha256", "the 32-byte SHA-256 of the omitted result",
			nil, edits{withOmittedResult(tooLarge, "", 0), withOmittedResult(tooLarge, "", 31), withOmittedResult(tooLarge, "", 33)},
		},
		{
			"digest of a body", "record.result_sha256", "empty unless result_omitted is set",
			nil, edits{withOmittedResult(0, "x", 32)},
		},
	}
}

func TestClaimFieldsAreAcceptedAtTheirLimitAndRejectedBeyond(t *testing.T) {
	t.Parallel()
	for _, row := range limitRows() {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			r := newTestServer(t)
			client := r.client("shop")
			for i, edit := range row.beyond {
				m := claimRequest("beyond", attemptA)
				edit(m)
				_, err := client.Claim(t.Context(), m)
				r.wantInvalidField(fmt.Sprintf("beyond %d", i), err, row.field, row.limit)
			}
			reads := 0 // a claim that breaks only its consumer's policy may be a resend, and is looked up
			if strings.Contains(row.limit, "this consumer") || strings.Contains(row.limit, "in the future") {
				reads = r.store.Calls(storagetest.Get)
			}
			if n := r.store.Trips() - reads; n != 0 {
				t.Errorf("%d store calls for invalid claims, want 0", n)
			}
			for i, edit := range row.within {
				m := claimRequest(fmt.Sprintf("within %d", i), attemptA)
				edit(m)
				if _, err := client.Claim(t.Context(), m); err != nil {
					t.Errorf("within %d: %v", i, err)
				}
			}
			if n := r.store.Calls(storagetest.InsertOrGet); n != len(row.within) {
				t.Errorf("%d store calls for %d valid claims, want one each", n, len(row.within))
			}
		})
	}
}

// wantInvalidField requires an invalid_argument error that applied nothing, with the
// field and limit in both its detail and its message.
func (r *testServer) wantInvalidField(what string, err error, field, limit string) {
	r.t.Helper()
	if connect.CodeOf(err) != connect.CodeInvalidArgument {
		r.t.Errorf("%s: %v, want invalid_argument", what, err)
		return
	}
	i := errorInfo(r.t, err)
	if i.GetReason() != warifuv1.Reason_REASON_INVALID_FIELD || i.GetField() != field || i.GetLimit() != limit || !i.GetNotApplied() {
		r.t.Errorf("%s: info = %v, want field %q and limit %q", what, i, field, limit)
	}
	if i.GetRequestId() == "" || i.GetRetryAfter() != nil {
		r.t.Errorf("%s: info = %v, want a request ID and no retry_after", what, i)
	}
	if !strings.Contains(err.Error(), field) || !strings.Contains(err.Error(), limit) {
		r.t.Errorf("%s: the message %q lacks the field or the limit", what, err)
	}
}

func TestOtherMethodsRejectInvalidFieldsBeforeTheStore(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	c := r.client("shop")
	_, err := c.Complete(t.Context(), &warifuv1.CompleteRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: 1})
	r.wantInvalidField("complete without outcome", err, "completion.outcome", "OUTCOME_SUCCEEDED or OUTCOME_REJECTED")
	_, err = c.Complete(t.Context(), &warifuv1.CompleteRequest{
		Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: 1,
		Completion: &warifuv1.Completion{Outcome: warifuv1.Outcome_OUTCOME_SUCCEEDED, Result: make([]byte, claim.ResultBytesMax+1)},
	})
	r.wantInvalidField("complete, large result", err, "completion.result", "at most 262144 bytes, the result limit of this consumer")
	for _, fence := range []int64{0, -1, math.MinInt64} {
		_, err = c.Complete(t.Context(), &warifuv1.CompleteRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: fence, Completion: succeeded("")})
		r.wantInvalidField("complete, fence", err, "fence", "the grant's fencing token, a positive integer")
		_, err = c.Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: "e", AttemptId: attemptA, Fence: fence})
		r.wantInvalidField("release, fence", err, "fence", "the grant's fencing token, a positive integer")
	}
	_, err = c.Release(t.Context(), &warifuv1.ReleaseRequest{Consumer: "orders", EventId: "e", Fence: 1})
	r.wantInvalidField("release without attempt", err, "attempt_id", "a non-nil UUID (36 characters or 32 hexadecimal digits)")
	_, err = c.Lookup(t.Context(), &warifuv1.LookupRequest{Consumer: "orders"})
	r.wantInvalidField("lookup without event", err, "event_id", "1-512 bytes of UTF-8 without NUL")
	_, err = c.GetPolicy(t.Context(), &warifuv1.GetPolicyRequest{})
	r.wantInvalidField("policy without consumer", err, "consumer", "1-128 characters of [A-Za-z0-9._/-]")
	_, err = c.Extend(t.Context(), &warifuv1.ExtendRequest{})
	r.wantInvalidField("extend nothing", err, "items", "1-500 items")
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{PageSize: 501})
	r.wantInvalidField("page size", err, "page_size", "1-500, or 0 for 50")
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{Outcomes: []warifuv1.Outcome{warifuv1.Outcome_OUTCOME_REJECTED, 0}})
	r.wantInvalidField("outcome", err, "outcomes[1]", "SUCCEEDED or REJECTED")
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{EventIdPrefix: "e"})
	r.wantInvalidField("prefix without consumer", err, "event_id_prefix", "at most 512 bytes of UTF-8 without NUL, and used together with consumer")
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{States: []warifuv1.State{warifuv1.State_STATE_COMPLETED, warifuv1.State_STATE_ABSENT}})
	r.wantInvalidField("state", err, "states[1]", "a known claim state")
	_, err = r.adminClient("shop").ListClaims(t.Context(), &warifuv1.ListClaimsRequest{Consumer: "a b"})
	r.wantInvalidField("list, consumer", err, "consumer", "1-128 characters of [A-Za-z0-9._/-]")
	if r.store.Trips() != 0 || r.store.Calls(storagetest.ListPage) != 0 {
		t.Error("an invalid request reached the store")
	}
}
