package interceptor

import (
	"context"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/warifu/warifu/server/tenant"
)

// ResolveAliases replaces an alias in the consumer field of an administrative request with the
// stored name, so that no handler needs to. The claim service resolves aliases itself, because its
// responses repeat the requested name. ResolveAliases must follow Authenticate.
func ResolveAliases(dir *tenant.Directory) connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			call := CallFrom(ctx)
			if own := call.Principal.Tenant; !call.Method.Tenant && (own == nil || own.HasAliases()) {
				stream = &aliasStream{ServerStream: stream, dir: dir, own: own}
			}
			return next(ctx, spec, stream)
		}
	}
}

type aliasStream struct {
	connect.ServerStream
	dir *tenant.Directory
	own *tenant.Tenant // nil for a platform admin key
}

type consumerRequest interface {
	proto.Message
	GetTenant() string
	GetConsumer() string
}

// Receive implements connect.ServerStream.
func (s *aliasStream) Receive(msg any) error {
	if err := s.ServerStream.Receive(msg); err != nil {
		return err
	}
	m, ok := msg.(consumerRequest)
	if !ok {
		return nil
	}
	t := s.own
	if t == nil {
		if t, ok = s.dir.Tenant(m.GetTenant()); !ok {
			return nil
		}
	}
	if stored := t.StoredName(m.GetConsumer()); stored != m.GetConsumer() {
		r := m.ProtoReflect()
		r.Set(r.Descriptor().Fields().ByName("consumer"), protoreflect.ValueOfString(stored))
	}
	return nil
}
