package server_test

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server"
)

// postPlan calls a PlanService method with JSON.
func (r *testServer) postPlan(method, credential, body string) (int, string) {
	req := httptest.NewRequest(http.MethodPost, "/warifu.v1.PlanService/"+method, strings.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+r.keys[credential])
	w := httptest.NewRecorder()
	r.server.Handler().ServeHTTP(w, req)
	return w.Code, strings.ReplaceAll(w.Body.String(), `": "`, `":"`)
}

// PlanWindow derives a consumer's redelivery window and retention from its upstream, the broker or
// sender that redelivers. PlanSize estimates the storage.
func TestPlanServiceComputesPlansAndNamesInvalidFields(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	for _, c := range []struct {
		name, method, key, body string
		code                    int
		wantParts               []string
	}{
		// The retention is twice the window.
		{"window from a duration", "PlanWindow", "read only", `{"duration":"14400s"}`, 200, []string{`"window":"14400s"`, `"retention":"28800s"`, `"skewAllowance":"300s"`}},
		{"window without the read scope", "PlanWindow", "claim only", `{"duration":"14400s"}`, 403, []string{"REASON_PERMISSION_DENIED"}},
		{"size without the read scope", "PlanSize", "claim only", `{}`, 403, []string{"REASON_PERMISSION_DENIED"}},
		{"no upstream", "PlanWindow", "shop", `{}`, 400, []string{`"field":"upstream"`, "REASON_INVALID_FIELD"}},
		{"missing Kafka settings", "PlanWindow", "shop", `{"kafka":{}}`, 400, []string{`"field":"kafka.offset_reset"`, "kafka.topic_retention: missing"}},
		{"retention below the window", "PlanWindow", "shop", `{"duration":"14400s","retention":"14399s"}`, 400, []string{`"field":"retention"`, "processed again"}},
		{"huge SQS settings", "PlanWindow", "shop", `{"sqs":{"messageRetention":"315576000000s","maxReceives":4294967295}}`, 400, []string{"sqs.message_retention", "sqs.max_receives"}},
		// One event per second is kept for 7200 s, and 3600 s more until the sweep deletes it.
		{"size from a rate", "PlanSize", "read only", `{"eventsPerSecond":1,"retention":"7200s","store":"PLAN_STORE_EMBEDDED"}`, 200, []string{`"keys"`, `10800`}},
		{"size without a store or record size", "PlanSize", "shop", `{"eventsPerSecond":1,"retention":"7200s"}`, 400, []string{`"field":"record_bytes"`}},
		{"negative backlog rate", "PlanSize", "shop", `{"backlog":{"inPerSecond":-1}}`, 400, []string{`"field":"backlog.in_per_second"`}},
		{"rate is NaN", "PlanSize", "shop", `{"eventsPerSecond":"NaN","retention":"7200s","recordBytes":1}`, 400, []string{`"field":"events_per_second"`}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			code, body := r.postPlan(c.method, c.key, c.body)
			if code != c.code {
				t.Fatalf("status %d, want %d: %s", code, c.code, body)
			}
			for _, text := range c.wantParts {
				if !strings.Contains(body, text) {
					t.Errorf("%s lacks %s", body, text)
				}
			}
		})
	}
}

func seconds(n int64) *durationpb.Duration { return &durationpb.Duration{Seconds: n} }

// Clearing a field must change the plan. Otherwise the calculation ignores it.
func TestEveryUpstreamFieldAffectsThePlannedWindow(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name string
		base *warifuv1.PlanWindowRequest
		// These fields are unset, or documented to have no effect in this case.
		same []string
	}{
		{name: "sqs", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Sqs{Sqs: &warifuv1.SqsUpstream{
			VisibilityTimeout: seconds(31), MaxReceives: 3, MessageRetention: seconds(4 * 86400), Fifo: true, DlqRetention: seconds(86400), Redrives: 2, LongestWait: seconds(60),
			NackDelayMax: seconds(9),
		}}}},
		{name: "rabbitmq", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Rabbitmq{Rabbitmq: &warifuv1.RabbitmqUpstream{
			DeliveryLimit: 3, ConsumerTimeout: seconds(60), MessageTtl: seconds(86400), QueueTtl: seconds(9), LongestWait: seconds(60),
			DeadLetterTtls: []*durationpb.Duration{seconds(1), seconds(2)}, Cycles: 2,
		}}}, same: []string{"classic", "no_delivery_limit"}},
		{name: "rabbitmq unlimited", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Rabbitmq{Rabbitmq: &warifuv1.RabbitmqUpstream{
			NoDeliveryLimit: true, MessageTtl: seconds(86400), ConsumerTimeout: seconds(60),
		}}}, same: []string{"classic", "delivery_limit", "queue_ttl", "longest_wait", "dead_letter_ttls", "cycles"}},
		{name: "rabbitmq classic", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Rabbitmq{Rabbitmq: &warifuv1.RabbitmqUpstream{
			Classic: true, MessageTtl: seconds(86400), ConsumerTimeout: seconds(60),
		}}}, same: []string{"no_delivery_limit", "delivery_limit", "queue_ttl", "longest_wait", "dead_letter_ttls", "cycles"}},
		{name: "kafka", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Kafka{Kafka: &warifuv1.KafkaUpstream{
			TopicRetention: seconds(86400), Segment: seconds(3600), OffsetReset: warifuv1.KafkaOffsetReset_KAFKA_OFFSET_RESET_EARLIEST,
			LagMax: seconds(60), MaxPollInterval: seconds(70), ReplayHorizon: seconds(9000),
		}}}, same: []string{"compacted"}},
		{name: "kafka compacted", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Kafka{Kafka: &warifuv1.KafkaUpstream{
			TopicRetention: seconds(10), Compacted: true, OffsetReset: warifuv1.KafkaOffsetReset_KAFKA_OFFSET_RESET_LATEST, MaxPollInterval: seconds(70), ReplayHorizon: seconds(9000),
		}}}, same: []string{"topic_retention", "segment", "lag_max"}},
		{name: "nats", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Nats{Nats: &warifuv1.NatsUpstream{
			AckWait: seconds(3), MaxDeliver: 3, Backoff: []*durationpb.Duration{seconds(1), seconds(2)}, NakDelayMax: seconds(3), MaxAge: seconds(86400), LongestWait: seconds(5),
		}}}, same: []string{"recreated"}},
		{name: "nats recreated", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Nats{Nats: &warifuv1.NatsUpstream{
			AckWait: seconds(3), MaxDeliver: 3, MaxAge: seconds(86400), LongestWait: seconds(5), Recreated: true,
		}}}, same: []string{"backoff", "nak_delay_max", "longest_wait"}},
		{name: "webhook list", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Webhook{Webhook: &warifuv1.WebhookUpstream{
			Delays: []*durationpb.Duration{seconds(5), seconds(6)}, AttemptTimeout: seconds(7), Resend: seconds(8),
		}}}, same: []string{"initial", "factor", "delay_max", "attempts"}},
		{name: "webhook formula", base: &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Webhook{Webhook: &warifuv1.WebhookUpstream{
			Initial: seconds(5), Factor: 3, DelayMax: seconds(20), Attempts: 4, AttemptTimeout: seconds(7), Resend: seconds(8),
		}}}, same: []string{"delays"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			full, err := server.PlanWindow(c.base)
			if err != nil {
				t.Fatal(err)
			}
			base := c.base.ProtoReflect()
			one := base.WhichOneof(base.Descriptor().Oneofs().ByName("upstream"))
			fields := one.Message().Fields()
			for i := range fields.Len() {
				without := proto.CloneOf(c.base)
				name := fields.Get(i)
				without.ProtoReflect().Mutable(one).Message().Clear(name)
				got, err := server.PlanWindow(without)
				same := err == nil && proto.Equal(got, full)
				if listed := slices.Contains(c.same, string(name.Name())); same != listed {
					t.Errorf("without %s: plan unchanged = %v, want %v", name.Name(), same, listed)
				}
			}
		})
	}
}

func TestEverySizeFieldAffectsThePlannedSize(t *testing.T) {
	t.Parallel()
	base := &warifuv1.PlanSizeRequest{
		EventsPerSecond: 2, Retention: seconds(7200), SweepGrace: seconds(60), Store: warifuv1.PlanStore_PLAN_STORE_COCKROACHDB,
		RecordBytes: 10, ResultBytes: 5, Replication: 2, Overhead: 2, FalsePositives: 0.1,
		Backlog: &warifuv1.PlanBacklog{InPerSecond: 1200, OutPerSecond: 1000, Duration: seconds(600), MessageBytes: 1024},
	}
	full, err := server.PlanSize(base)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range []proto.Message{base, base.GetBacklog()} {
		fields := m.ProtoReflect().Descriptor().Fields()
		for i := range fields.Len() {
			without := proto.CloneOf(base)
			to := without.ProtoReflect()
			if m != proto.Message(base) {
				to = without.GetBacklog().ProtoReflect()
			}
			to.Clear(fields.Get(i))
			got, err := server.PlanSize(without)
			// Explicit figures override the store's defaults, so only store has no effect.
			if same := err == nil && proto.Equal(got, full); same != (fields.Get(i).Name() == "store") {
				t.Errorf("without %s: plan unchanged = %v, want that only for store", fields.Get(i).FullName(), same)
			}
		}
	}
	for store, want := range map[warifuv1.PlanStore]float64{
		warifuv1.PlanStore_PLAN_STORE_EMBEDDED: 1, warifuv1.PlanStore_PLAN_STORE_POSTGRESQL: 1, warifuv1.PlanStore_PLAN_STORE_COCKROACHDB: 3,
	} {
		got, err := server.PlanSize(&warifuv1.PlanSizeRequest{EventsPerSecond: 1, Retention: seconds(1), Store: store})
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range got.GetFigures() {
			if f.GetName() == "replication" && f.GetValue() != want {
				t.Errorf("%v keeps %v copies, want %v", store, f.GetValue(), want)
			}
		}
	}
}

func TestPlanWindowRPCMatchesTheLocalCalculation(t *testing.T) {
	t.Parallel()
	r := newTestServer(t)
	m := &warifuv1.PlanWindowRequest{Upstream: &warifuv1.PlanWindowRequest_Duration{Duration: durationpb.New(time.Hour)}}
	local, err := server.PlanWindow(m)
	if err != nil {
		t.Fatal(err)
	}
	remote := &warifuv1.PlanWindowResponse{}
	if code := callPlanProto(t, r, "read only", "PlanWindow", m, remote); code != 0 {
		t.Fatalf("code = %v, want success", code)
	}
	if !proto.Equal(local, remote) {
		t.Errorf("local  %v\nremote %v", local, remote)
	}
}

func callPlanProto(t *testing.T, r *testServer, key, method string, m, into proto.Message) connect.Code {
	t.Helper()
	body, err := proto.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	req := httptest.NewRequest(http.MethodPost, "/warifu.v1.PlanService/"+method, strings.NewReader(string(body)))
	req.Header.Set("Content-Type", "application/proto")
	req.Header.Set("Authorization", "Bearer "+r.keys[key])
	w := httptest.NewRecorder()
	r.server.Handler().ServeHTTP(w, req)
	if w.Code != http.StatusOK {
		return connect.CodeUnknown
	}
	if err := proto.Unmarshal(w.Body.Bytes(), into); err != nil {
		t.Fatal(err)
	}
	return 0
}
