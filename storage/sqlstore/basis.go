package sqlstore

import (
	"context"
	"slices"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

// outdatedSetting is the setting with which sqlBasis aborts a transaction.
const outdatedSetting = "warifu.retrying_after_new_mark_or_alias"

// basisArrays holds the claim.Basis of a batch as the parameters of sqlBasis.
type basisArrays struct {
	last    *claim.Basis // nil if no item has a basis
	marks   texts
	names   texts
	fields  byteas // text that a consumer's document has, or lacks
	present bools
}

func basisOf(reqs []claim.Request) *basisArrays {
	var a basisArrays
	for i := range reqs {
		a.add(&reqs[i].Key, reqs[i].Basis)
	}
	return &a
}

func (a *basisArrays) add(key *claim.Key, b *claim.Basis) {
	if b == nil || b == a.last {
		return
	}
	if a.last == nil {
		a.marks = append(texts{}, b.Marks...)
	}
	a.last = b
	a.marks = slices.DeleteFunc(a.marks, func(id string) bool { return !slices.Contains(b.Marks, id) }) // every item must know a mark
	name, field := registry.ConsumerRef(key.Tenant, b.Consumer).Name, []byte(`"alias_of":"`)
	isAlias := b.Consumer != "" && b.Consumer != key.Consumer
	if isAlias {
		field = append(field, key.Consumer+`"`...)
	}
	if i := slices.Index(a.names, name); i < 0 || !slices.Equal(a.fields[i], field) {
		a.names, a.fields, a.present = append(a.names, name), append(a.fields, field), append(a.present, isAlias)
	}
}

// guard adds the check to a transaction's statements. On PostgreSQL it comes last, so that it sees
// a mark or an alias that was set while they waited.
// CockroachDB commits faster if a write is last.
func (a *basisArrays) guard(d Dialect, queries []query) []query {
	if a.last == nil {
		return queries
	}
	check := query{sql: sqlBasis, args: []any{a.marks, a.names, a.fields, a.present}}
	if d == Cockroach {
		return slices.Insert(queries, 0, check)
	}
	return append(queries, check)
}

// failOutdated keeps a transition that did not find its grant from being answered as stale, unless
// its basis is current. Another server may have stored the grant under an alias's consumer.
func (s *Store) failOutdated(ctx context.Context, ts []claim.Transition, results *batchResults) {
	var basis basisArrays
	var missed []int
	for i := range ts {
		if t, found := &ts[i], &results.items[i]; t.Basis != nil && found.Err == nil && found.Record.AttemptID != t.Attempt {
			basis.add(&t.Key, t.Basis)
			missed = append(missed, i)
		}
	}
	if len(missed) == 0 {
		return
	}
	if err := s.exec(ctx, s.traffic, readsUnconfirmed, func(*txn) []query { return basis.guard(s.dialect, nil) }); err != nil {
		for _, i := range missed {
			results.set(i, storage.Found{Err: err})
		}
	}
}
