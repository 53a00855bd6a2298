// Package plansvc implements warifu.v1.PlanService, which computes redelivery
// windows, storage sizes, retention advice and capacity plans.
package plansvc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/retention/size"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/redelivery"
	"github.com/warifu/warifu/server/tenant"
)

// Config holds the dependencies of a Service. Only PlanRetention uses them.
type Config struct {
	Directory    *tenant.Directory
	Redeliveries *redelivery.Meter
	Clock        func() time.Time
}

// Service implements warifuv1connect.PlanServiceHandler.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// PlanWindow serves Window as an RPC.
func (*Service) PlanWindow(_ context.Context, m *warifuv1.PlanWindowRequest) (*warifuv1.PlanWindowResponse, error) {
	res, err := Window(m)
	return res, planFault(err)
}

// PlanSize serves Size as an RPC.
func (*Service) PlanSize(_ context.Context, m *warifuv1.PlanSizeRequest) (*warifuv1.PlanSizeResponse, error) {
	res, err := Size(m)
	return res, planFault(err)
}

// planFault converts a PlanError to an API error, which names the first invalid setting as its
// field and lists all invalid settings in its message.
func planFault(err error) error {
	invalid, ok := errors.AsType[*PlanError](err)
	if !ok {
		return err
	}
	f := fault.InvalidBecause(invalid.Settings[0].Field, invalid.Settings[0].Why)
	f.Message = invalid.Error()
	return f
}

// PlanError lists the invalid settings of a request, at least one.
type PlanError struct {
	Settings []PlanSetting
}

// PlanSetting is the path of an invalid field and how to correct it.
type PlanSetting struct{ Field, Why string }

func (e *PlanError) Error() string {
	lines := make([]string, len(e.Settings))
	for i, s := range e.Settings {
		lines[i] = s.Field + ": " + s.Why
	}
	return strings.Join(lines, "; ")
}

// planError collects the setting errors in err, and prepends fieldPrefix to their names.
func planError(err error, fieldPrefix string) *PlanError {
	all := []error{err}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		all = joined.Unwrap()
	}
	out := &PlanError{}
	for _, err := range all {
		if e, ok := errors.AsType[*window.SettingError](err); ok {
			out.Settings = append(out.Settings, PlanSetting{fieldPrefix + e.Setting, e.Why})
		} else if e, ok := errors.AsType[*size.SettingError](err); ok {
			out.Settings = append(out.Settings, PlanSetting{fieldPrefix + e.Setting, e.Why})
		}
	}
	return out
}

// Window computes a redelivery window. Its error is a *PlanError.
func Window(m *warifuv1.PlanWindowRequest) (*warifuv1.PlanWindowResponse, error) {
	w, err := windowOf(m, "")
	if err != nil {
		return nil, err
	}
	r, err := window.Retain(w.Total, m.GetRetention().AsDuration())
	if err != nil {
		return nil, planError(err, "")
	}
	res := &warifuv1.PlanWindowResponse{
		Upstream: w.Upstream, Window: durationpb.New(w.Total), Retention: durationpb.New(r.Value), RetentionWhy: r.Why,
		SkewAllowance: durationpb.New(r.Skew), Warnings: slices.Concat(w.Warnings, r.Warnings),
	}
	for _, t := range w.Terms {
		res.Terms = append(res.Terms, &warifuv1.PlanTerm{
			Name: t.Name, Value: durationpb.New(t.Value), Counted: t.Counted, Why: t.Why, Source: t.Source,
		})
	}
	return res, nil
}

// Size computes storage and backlog sizes. Its error is a *PlanError.
func Size(m *warifuv1.PlanSizeRequest) (*warifuv1.PlanSizeResponse, error) {
	var figures []size.Figure
	if m.GetBacklog() == nil || m.GetEventsPerSecond() != 0 {
		s, err := size.Of(load(m))
		if err != nil {
			return nil, planError(err, "")
		}
		figures = s.Figures()
	}
	if in := m.GetBacklog(); in != nil {
		b := size.Backlog{
			InPerSecond: in.GetInPerSecond(), OutPerSecond: in.GetOutPerSecond(),
			For: in.GetDuration().AsDuration(), MessageBytes: in.GetMessageBytes(),
		}
		messages, bytes, err := b.Waiting()
		if err != nil {
			return nil, planError(err, "backlog.")
		}
		figures = append(figures, b.Figures(messages, bytes)...)
	}
	res := &warifuv1.PlanSizeResponse{}
	for _, f := range figures {
		res.Figures = append(res.Figures, &warifuv1.PlanFigure{Name: f.Name, Value: f.Value, Unit: string(f.Unit), Why: f.Why, Source: f.Source})
	}
	return res, nil
}

// windowOf computes a request's window. prefix is the request's path in its parent message.
func windowOf(m *warifuv1.PlanWindowRequest, prefix string) (window.Window, error) {
	settings, fieldPrefix := upstream(m)
	if settings == nil {
		return window.Window{}, &PlanError{[]PlanSetting{{prefix + "upstream", "missing: what delivers the events?"}}}
	}
	w, err := window.Of(window.WithResend{Settings: settings, Resend: m.GetProducerResend().AsDuration()})
	if err == nil {
		return w, nil
	}
	invalid := planError(err, prefix+fieldPrefix)
	for i, s := range invalid.Settings {
		if s.Field == prefix+fieldPrefix+"producer_resend" { // this field belongs to the request itself, not to the broker's settings
			invalid.Settings[i].Field = prefix + "producer_resend"
		}
	}
	return w, invalid
}
