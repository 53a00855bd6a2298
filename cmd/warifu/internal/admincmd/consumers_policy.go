package admincmd

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/cmd/warifu/internal/cmdline"
	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/internal/input"
)

// declaredPolicy is a consumer's policy as written in YAML or flags. Flag names are the YAML keys
// with dashes. Durations are strings such as "1d12h". A zero value selects the default.
type declaredPolicy struct {
	OnLeaseLoss          string `yaml:"on_lease_loss"`
	OnUnavailable        string `yaml:"on_unavailable"`
	AcceptHoldFailOpen   bool   `yaml:"accept_hold_fail_open"`
	RedeliveryWindow     string `yaml:"redelivery_window"`
	Retention            string `yaml:"retention"`
	LeaseDefault         string `yaml:"lease_default"`
	LeaseMax             string `yaml:"lease_max"`
	HoldMax              string `yaml:"hold_max"`
	AttemptsMax          uint32 `yaml:"attempts_max"`
	ResultBytesMax       uint32 `yaml:"result_bytes_max" unit:"bytes"`
	DigestRequired       bool   `yaml:"digest_required"`
	AcceptNoCommonScheme bool   `yaml:"accept_no_common_scheme"`
	Sliding              bool   `yaml:"sliding"`
	OnTooOld             string `yaml:"on_too_old"`
	EventTimeRequired    bool   `yaml:"event_time_required"`
}

// policyHelp maps each YAML key to its flag's help text.
var policyHelp = map[string]string{
	"on_lease_loss":           "when a lease expires: REGRANT (default) grants the next claim; HOLD puts the event in doubt until an operator resolves it",
	"on_unavailable":          "when the store is unavailable: FAIL_CLOSED (default) fails claims; FAIL_OPEN lets events run without deduplication",
	"accept_hold_fail_open":   "allow HOLD together with FAIL_OPEN, although HOLD prevents repeated runs and FAIL_OPEN permits them",
	"redelivery_window":       "how long after the first delivery a duplicate can arrive (default 24h)",
	"retention":               "how long records are retained (default: twice the redelivery window)",
	"lease_default":           "lease for claims that specify none (default 30s)",
	"lease_max":               "longest lease that a client may request (default 24h)",
	"hold_max":                "how long one attempt may hold an event, including renewals (default 24h)",
	"attempts_max":            "number of attempts after which an expired lease puts the event in doubt (0 = unlimited)",
	"result_bytes_max":        "largest result that is stored (default 256KiB)",
	"digest_required":         "reject claims without a digest",
	"accept_no_common_scheme": "treat digests with no scheme in common as a match instead of a mismatch",
	"sliding":                 "restart the retention period of a completed record whenever a duplicate arrives",
	"on_too_old":              "for an event so old that its record may have expired: REFUSE (default) returns TOO_OLD; GRANT treats it as new",
	"event_time_required":     "reject claims without an event time",
}

func (p *declaredPolicy) bind(cmd *cobra.Command) {
	v := reflect.ValueOf(p).Elem()
	for i := range v.NumField() {
		name := v.Type().Field(i).Tag.Get("yaml")
		flag, help := strings.ReplaceAll(name, "_", "-"), policyHelp[name]
		switch into := v.Field(i).Addr().Interface().(type) {
		case *string:
			cmd.Flags().StringVar(into, flag, "", help)
		case *bool:
			cmd.Flags().BoolVar(into, flag, false, help)
		case *uint32:
			cmd.Flags().Uint32Var(into, flag, 0, help)
		}
	}
	cmdline.ShowType(cmd.Flags(), "duration", "redelivery-window", "retention", "lease-default", "lease-max", "hold-max")
	for flag, names := range map[string][]string{"on-lease-loss": {"REGRANT", "HOLD"}, "on-unavailable": {"FAIL_CLOSED", "FAIL_OPEN"}, "on-too-old": {"REFUSE", "GRANT"}} {
		_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp))
	}
}

// keepUnset copies the stored value into each field whose flag was not set.
func (p *declaredPolicy) keepUnset(cmd *cobra.Command, stored *warifuv1.ConsumerPolicy) {
	from := reflect.ValueOf(declaredPolicyOf(stored)).Elem()
	v := reflect.ValueOf(p).Elem()
	for i := range v.NumField() {
		if flag := strings.ReplaceAll(v.Type().Field(i).Tag.Get("yaml"), "_", "-"); !cmd.Flags().Changed(flag) {
			v.Field(i).Set(from.Field(i))
		}
	}
}

// message converts the policy to its API form, with explicit defaults for the enums.
func (p *declaredPolicy) message() (*warifuv1.ConsumerPolicy, error) {
	out := &warifuv1.ConsumerPolicy{
		AcceptHoldFailOpen: p.AcceptHoldFailOpen, AttemptsMax: p.AttemptsMax, ResultBytesMax: p.ResultBytesMax,
		DigestRequired: p.DigestRequired, AcceptNoCommonScheme: p.AcceptNoCommonScheme,
		Sliding: p.Sliding, EventTimeRequired: p.EventTimeRequired,
	}
	enums, err := cmdline.PolicyEnums{OnLeaseLoss: p.OnLeaseLoss, OnUnavailable: p.OnUnavailable, OnTooOld: p.OnTooOld}.Canonical()
	if err != nil {
		return nil, exit.With(exit.Usage, err)
	}
	out.OnLeaseLoss = warifuv1.OnLeaseLoss(warifuv1.OnLeaseLoss_value["ON_LEASE_LOSS_"+enums.OnLeaseLoss])
	out.OnUnavailable = warifuv1.OnUnavailable(warifuv1.OnUnavailable_value["ON_UNAVAILABLE_"+enums.OnUnavailable])
	out.OnTooOld = warifuv1.OnTooOld(warifuv1.OnTooOld_value["ON_TOO_OLD_"+enums.OnTooOld])
	for _, d := range []struct {
		name, text string
		into       **durationpb.Duration
	}{
		{"redelivery_window", p.RedeliveryWindow, &out.RedeliveryWindow}, {"retention", p.Retention, &out.Retention},
		{"lease_default", p.LeaseDefault, &out.LeaseDefault}, {"lease_max", p.LeaseMax, &out.LeaseMax}, {"hold_max", p.HoldMax, &out.HoldMax},
	} {
		if d.text == "" {
			continue
		}
		length, err := input.Duration(d.text)
		if err != nil {
			return nil, exit.Usagef("%s: %v", d.name, err)
		}
		if length != 0 {
			*d.into = durationpb.New(length)
		}
	}
	return out, nil
}

func declaredPolicyOf(p *warifuv1.ConsumerPolicy) *declaredPolicy {
	length := func(d *durationpb.Duration) string {
		if d.AsDuration() == 0 {
			return ""
		}
		return input.FormatDuration(d.AsDuration())
	}
	out := &declaredPolicy{
		OnLeaseLoss: "REGRANT", OnUnavailable: "FAIL_CLOSED", AcceptHoldFailOpen: p.GetAcceptHoldFailOpen(),
		RedeliveryWindow: length(p.GetRedeliveryWindow()), Retention: length(p.GetRetention()), LeaseDefault: length(p.GetLeaseDefault()),
		LeaseMax: length(p.GetLeaseMax()), HoldMax: length(p.GetHoldMax()), AttemptsMax: p.GetAttemptsMax(), ResultBytesMax: p.GetResultBytesMax(),
		DigestRequired: p.GetDigestRequired(), AcceptNoCommonScheme: p.GetAcceptNoCommonScheme(),
		Sliding: p.GetSliding(), OnTooOld: "REFUSE", EventTimeRequired: p.GetEventTimeRequired(),
	}
	if p.GetOnTooOld() != warifuv1.OnTooOld_ON_TOO_OLD_UNSPECIFIED {
		out.OnTooOld = output.Enum(p.GetOnTooOld(), "ON_TOO_OLD_")
	}
	if p.GetOnLeaseLoss() != warifuv1.OnLeaseLoss_ON_LEASE_LOSS_UNSPECIFIED {
		out.OnLeaseLoss = output.Enum(p.GetOnLeaseLoss(), "ON_LEASE_LOSS_")
	}
	if p.GetOnUnavailable() != warifuv1.OnUnavailable_ON_UNAVAILABLE_UNSPECIFIED {
		out.OnUnavailable = output.Enum(p.GetOnUnavailable(), "ON_UNAVAILABLE_")
	}
	return out
}

// rows returns name and value pairs for display. An unset value is shown as "-".
func (p *declaredPolicy) rows() [][2]string {
	v := reflect.ValueOf(*p)
	var out [][2]string
	for i := range v.NumField() {
		value := "-"
		if f := v.Field(i); !f.IsZero() || f.Kind() == reflect.Bool {
			value = fmt.Sprint(f.Interface())
		}
		out = append(out, [2]string{v.Type().Field(i).Tag.Get("yaml"), value})
	}
	return out
}
