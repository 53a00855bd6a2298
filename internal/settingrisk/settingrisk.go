// Package settingrisk decides which changes of a setting need a person's confirmation: those that
// weaken a guarantee, reveal more, or reject requests that are accepted now. The CLI calls it
// directly, and the console gets its warnings from a dry run on the server.
package settingrisk

import (
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
)

// The functions below return a warning for each risk of replacing before with after. A nil before is
// a creation, which has no warnings because it replaces nothing.

// Consumer compares two states of a consumer.
func Consumer(before, after *warifuv1.Consumer) []string { return consumerRules.changed(before, after) }

// Tenant compares two states of a tenant.
func Tenant(before, after *warifuv1.Tenant) []string { return tenantRules.changed(before, after) }

// Key compares an API key with the one that is to replace it.
func Key(before, after *warifuv1.Key) []string { return keyRules.changed(before, after) }

// GroupBinding compares two states of a group binding.
func GroupBinding(before, after *warifuv1.GroupBinding) []string {
	return groupRules.changed(before, after)
}

// Webhook compares two states of a tenant's webhook.
func Webhook(before, after *warifuv1.Webhook) []string { return webhookRules.changed(before, after) }

// rule returns the warnings for one field of M.
type rule[M proto.Message] func(before, after M) []string

// rules has an entry for every field of M. A nil rule says that no change of the field is a risk.
type rules[M proto.Message] map[protoreflect.Name]rule[M]

func (r rules[M]) changed(before, after M) []string {
	if !before.ProtoReflect().IsValid() {
		return nil
	}
	return r.warnings(before, after)
}

// warnings treats a nil message as one with default values.
func (r rules[M]) warnings(before, after M) []string {
	var out []string
	fields := after.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if check := r[fields.Get(i).Name()]; check != nil {
			out = append(out, check(before, after)...)
		}
	}
	return out
}

func warnIf(risky bool, warning string) []string {
	if risky {
		return []string{warning}
	}
	return nil
}

func turnedOn[M proto.Message](is func(M) bool, warning string) rule[M] {
	return func(before, after M) []string { return warnIf(!is(before) && is(after), warning) }
}

func turnedOff[M proto.Message](is func(M) bool, warning string) rule[M] {
	return func(before, after M) []string { return warnIf(is(before) && !is(after), warning) }
}

func lowered[M proto.Message, N ~int64](value func(M) N, warning string) rule[M] {
	return func(before, after M) []string { return warnIf(value(after) < value(before), warning) }
}

func raised[M proto.Message, N ~int64](value func(M) N, warning string) rule[M] {
	return func(before, after M) []string { return warnIf(value(after) > value(before), warning) }
}
