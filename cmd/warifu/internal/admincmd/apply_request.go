package admincmd

import (
	"context"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/client"
)

// bindRequest makes request the step's API call, and returns the function that sends it. What the
// server checks beforehand is thus what it gets later. The call waits for the tenant's rate limit,
// which would otherwise stop a long file part-way.
func bindRequest[Q, A any, M interface {
	*Q
	proto.Message
}](a *applier, s *step, method func(context.Context, *Q) (*A, error), request M) func(context.Context, *warifuv1.Change) (*A, error) {
	s.request = request
	return func(ctx context.Context, c *warifuv1.Change) (*A, error) {
		return client.CallPaced(ctx, &a.client, method, (*Q)(withChange(request, c)))
	}
}

// setRequest is bindRequest for a step that needs nothing from the response but its consequence, if it has one.
func setRequest[Q, A any, M interface {
	*Q
	proto.Message
}](a *applier, s *step, method func(context.Context, *Q) (*A, error), request M) {
	call := bindRequest(a, s, method, request)
	s.send = func(ctx context.Context, c *warifuv1.Change) (*warifuv1.Consequence, error) {
		res, err := call(ctx, c)
		if with, ok := any(res).(interface{ GetConsequence() *warifuv1.Consequence }); ok {
			return with.GetConsequence(), err
		}
		return nil, err
	}
}

func withChange[M proto.Message](request M, c *warifuv1.Change) M {
	request = proto.CloneOf(request)
	m := request.ProtoReflect()
	m.Set(m.Descriptor().Fields().ByName("change"), protoreflect.ValueOfMessage(c.ProtoReflect()))
	return request
}

// planned returns the step's request in the field of a PlannedChange that has its type.
func (s *step) planned() *warifuv1.PlannedChange {
	request := withChange(s.request, &warifuv1.Change{ExpectedVersion: s.version}).ProtoReflect()
	planned := &warifuv1.PlannedChange{}
	fields := planned.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if field := fields.Get(i); field.Message() == request.Descriptor() {
			planned.ProtoReflect().Set(field, protoreflect.ValueOfMessage(request))
		}
	}
	return planned
}
