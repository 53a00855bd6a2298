package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/internal/format"
	"github.com/warifu/warifu/internal/settingrisk"
	"github.com/warifu/warifu/retention/window"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/tenant"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	// raiseAllowance is the time allowed for a retention increase to reach all servers, which use
	// the old retention until they reload their cache. It far exceeds the 5 s reload time plus
	// clock skew.
	raiseAllowance = 5 * time.Minute
	// These per-tenant limits exist because every server caches all consumers and keys.
	consumersMax = 10_000
	keysMax      = 1_000
	// sampledRecords is how many records sourceWindowWarnings reads.
	sampledRecords = 20
	// retentionMax keeps expiry times from overflowing.
	retentionMax = 10 * 366 * 24 * time.Hour
)

var limitConsumer = fmt.Sprintf("1-%d characters of [A-Za-z0-9._/-]", claim.ConsumerCharsMax)

var errNoConsumer = fault.New(warifuv1.Reason_REASON_NOT_FOUND, "no consumer with this name is declared")

// PutConsumer declares a consumer, or replaces its policy.
func (s *tenantService) PutConsumer(ctx context.Context, m *warifuv1.PutConsumerRequest) (*warifuv1.PutConsumerResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	if err := actor.checkNotAlias(m.GetName()); err != nil {
		return nil, err
	}
	before := actor.consumer(actor.tenantID(), m.GetName()) // may be a deleted consumer, whose row stays and is marked as retired
	count := actor.consumers.Get(actor.tenantID()).Len()
	if before != nil {
		count = 0 // an update adds no row, so the limit does not apply
	}
	if err := actor.checkCanCreate(count, consumersMax, "consumers"); err != nil {
		return nil, err
	}
	row, err := s.parsePolicy(m, before)
	if err != nil {
		return nil, err
	}
	if err := registry.CheckLabels(m.GetLabels()); err != nil {
		return nil, fault.InvalidBecause("labels", err.Error())
	}
	row.Tenant, row.Name, row.Note, row.Retired = actor.tenantID(), m.GetName(), m.GetNote(), false
	row.Labels = registry.SortedLabels(m.GetLabels())
	if err := tenant.CheckConsumer(&row); err != nil {
		return nil, fault.InvalidBecause("policy", err.Error())
	}
	c := s.consequence(ctx, actor.tenant, row.Name, append(policyChangeNotes(before, &row), s.windowChangeNotes(ctx, before, &row)...))
	c.Notes = append(c.Notes, s.failOpenNotes(ctx, &row)...)
	was, is := s.consumerMessage(actor.declared(row.Tenant, row.Name)), s.consumerMessage(&row)
	warnings := s.policyWarnings(ctx, &row, was, is)
	if setsWindow(is) && !setsWindow(was) {
		warnings = append(warnings, s.sourceWindowWarnings(ctx, &row)...)
	}
	if m.GetChange().GetDryRun() {
		return &warifuv1.PutConsumerResponse{Consumer: is, Consequence: c, Warnings: warnings}, checkVersion(m.GetChange(), was.GetVersion())
	}
	if row.Version = m.GetChange().GetExpectedVersion(); row.Version == 0 && before != nil && before.Retired {
		row.Version = before.Version // the caller cannot see a retired row's version
	}
	err = s.apply(ctx, registry.Change{
		ID: actor.changeID(m), Consumers: []registry.Write[registry.Consumer]{registry.Put(row)}, Jobs: s.extensionJobs(ctx, before, &row),
		Audit: []registry.AuditEntry{actor.auditEntry("consumer.put", row.Name, m.GetChange(), was, is)},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	stored, err := s.readConsumer(ctx, row.Tenant, row.Name)
	return afterCommit(&warifuv1.PutConsumerResponse{Consumer: stored, Consequence: c, Warnings: warnings}, err)
}

// policyWarnings treats a consumer that runs undeclared as one that has the default policy.
func (a *Admin) policyWarnings(ctx context.Context, row *registry.Consumer, was, is *warifuv1.Consumer) []string {
	if was != nil {
		return settingrisk.Consumer(was, is)
	}
	if warnings := settingrisk.Consumer(&warifuv1.Consumer{}, is); len(warnings) > 0 && a.mayHaveRecords(ctx, row) {
		return warnings
	}
	return nil
}

func (a *Admin) mayHaveRecords(ctx context.Context, row *registry.Consumer) bool {
	page, err := a.cfg.Records.List(ctx, storage.List{Tenant: row.Tenant, Consumer: row.Name, Limit: 1})
	return err != nil || len(page.Records) > 0 || page.Cursor != nil
}

func setsWindow(c *warifuv1.Consumer) bool {
	return c.GetPolicy().GetRedeliveryWindow() != nil || c.GetPolicy().GetRetention() != nil
}

// sourceWindowWarnings warns if a consumer's first declared window replaces a longer one that its claims
// have stated. Only the records show that window.
func (a *Admin) sourceWindowWarnings(ctx context.Context, row *registry.Consumer) []string {
	page, err := a.cfg.Records.List(ctx, storage.List{Tenant: row.Tenant, Consumer: row.Name, Limit: sampledRecords})
	if err != nil {
		return nil // the workers and receivers warn too
	}
	var longest time.Duration
	for i := range page.Records {
		longest = max(longest, page.Records[i].Policy.Window)
	}
	retention := tenant.EffectiveRetention(row)
	if longest <= max(retention, claim.WindowDefault) {
		return nil
	}
	return []string{fmt.Sprintf("existing records have a redelivery window of %s, but new ones will be kept for only %s; declare that window unless the source stops redelivering sooner",
		window.Text(longest), window.Text(retention))}
}

// parsePolicy builds a consumer row from the request. If the consumer already has a row, the new
// one keeps its history of retention increases and any fields unknown to this version.
func (a *Admin) parsePolicy(m *warifuv1.PutConsumerRequest, before *registry.Consumer) (registry.Consumer, error) {
	if !tenant.ValidConsumer(m.GetName()) {
		return registry.Consumer{}, fault.Invalid("name", limitConsumer)
	}
	row := registry.Consumer{}
	if before != nil {
		row = *before
	}
	p := m.GetPolicy()
	if err := parsePolicyEnums(p, &row); err != nil {
		return row, err
	}
	if p.GetResultBytesMax() > claim.ResultBytesMax {
		return row, fault.Invalid("policy.result_bytes_max", fmt.Sprintf("0-%d", claim.ResultBytesMax))
	}
	row.AcceptHoldFailOpen, row.AttemptsMax, row.ResultBytesMax = p.GetAcceptHoldFailOpen(), p.GetAttemptsMax(), int32(p.GetResultBytesMax()) //nolint:gosec // checked above
	row.DigestRequired, row.AcceptNoCommonScheme = p.GetDigestRequired(), p.GetAcceptNoCommonScheme()
	row.Sliding, row.EventTimeRequired = p.GetSliding(), p.GetEventTimeRequired()
	old := previousRetention(before)
	for field, d := range map[string]struct {
		from *durationpb.Duration
		to   *time.Duration
	}{
		"redelivery_window": {p.GetRedeliveryWindow(), &row.Window}, "retention": {p.GetRetention(), &row.Retention},
		"lease_default": {p.GetLeaseDefault(), &row.LeaseDefault}, "lease_max": {p.GetLeaseMax(), &row.LeaseMax}, "hold_max": {p.GetHoldMax(), &row.HoldMax},
	} {
		if d.from.CheckValid() != nil && d.from != nil || d.from.AsDuration() < 0 {
			return row, fault.Invalid("policy."+field, "a non-negative duration")
		}
		*d.to = d.from.AsDuration()
	}
	switch retention := tenant.EffectiveRetention(&row); {
	case retention > retentionMax:
		return row, fault.Invalid("policy.retention", "at most "+window.Text(retentionMax))
	case retention > old:
		return row, a.recordRetentionRaise(&row, old)
	}
	return row, nil
}

func parsePolicyEnums(p *warifuv1.ConsumerPolicy, row *registry.Consumer) error {
	switch p.GetOnLeaseLoss() {
	case warifuv1.OnLeaseLoss_ON_LEASE_LOSS_UNSPECIFIED, warifuv1.OnLeaseLoss_ON_LEASE_LOSS_REGRANT:
		row.Hold = false
	case warifuv1.OnLeaseLoss_ON_LEASE_LOSS_HOLD:
		row.Hold = true
	default:
		return fault.Invalid("policy.on_lease_loss", "ON_LEASE_LOSS_REGRANT or ON_LEASE_LOSS_HOLD")
	}
	switch p.GetOnUnavailable() {
	case warifuv1.OnUnavailable_ON_UNAVAILABLE_UNSPECIFIED, warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_CLOSED:
		row.OnUnavailable = registry.FailClosed
	case warifuv1.OnUnavailable_ON_UNAVAILABLE_FAIL_OPEN:
		row.OnUnavailable = registry.FailOpen
	default:
		return fault.Invalid("policy.on_unavailable", "ON_UNAVAILABLE_FAIL_CLOSED or ON_UNAVAILABLE_FAIL_OPEN")
	}
	switch p.GetOnTooOld() {
	case warifuv1.OnTooOld_ON_TOO_OLD_UNSPECIFIED, warifuv1.OnTooOld_ON_TOO_OLD_REFUSE:
		row.GrantTooOld = false
	case warifuv1.OnTooOld_ON_TOO_OLD_GRANT:
		row.GrantTooOld = true
	default:
		return fault.Invalid("policy.on_too_old", "ON_TOO_OLD_REFUSE or ON_TOO_OLD_GRANT")
	}
	return nil
}

// previousRetention returns the default retention if the consumer has no row yet.
func previousRetention(before *registry.Consumer) time.Duration {
	if before == nil {
		before = &registry.Consumer{}
	}
	return tenant.EffectiveRetention(before)
}

// recordRetentionRaise adds an increase to the row's history. Without it, an event whose record
// expired under the old retention would pass the TOO_OLD check and be granted again.
func (a *Admin) recordRetentionRaise(row *registry.Consumer, from time.Duration) error {
	at := claim.FromTime(a.cfg.Clock().Add(raiseAllowance))
	var kept []registry.Raise
	for _, r := range row.Raises {
		if at.Sub(r.At) < tenant.EffectiveRetention(row) { // drop increases older than one retention period
			kept = append(kept, r)
			at = max(at, r.At)
		}
	}
	if len(kept) >= registry.RaisesMax {
		return fault.New(warifuv1.Reason_REASON_PRECONDITION,
			fmt.Sprintf("retention was already raised %d times within one retention period; wait, then raise it in one larger step", len(kept)))
	}
	kept = append(kept, registry.Raise{At: at, From: from})
	row.Raises = kept
	return nil
}

// policyChangeNotes describes the effects of a policy change for the operator.
func policyChangeNotes(before, row *registry.Consumer) []string {
	if before == nil {
		return nil
	}
	var out []string
	if old, retention := tenant.EffectiveRetention(before), tenant.EffectiveRetention(row); retention < old {
		out = append(out, fmt.Sprintf("retention is shortened from %s to %s for new records; existing records keep their retention, and events older than %s that have no record are TOO_OLD",
			window.Text(old), window.Text(retention), window.Text(retention)))
	} else if retention > old {
		out = append(out, fmt.Sprintf("retention is raised from %s to %s, and a background job extends existing records; expired records are not recovered, so events that are TOO_OLD now remain TOO_OLD",
			window.Text(old), window.Text(retention)))
	}
	if before.Hold != row.Hold {
		out = append(out, "the new on_lease_loss setting applies to new grants; existing grants keep the old setting")
	}
	if before.OnUnavailable != row.OnUnavailable {
		out = append(out, "clients pick up the new on_unavailable setting when they next refresh the policy")
	}
	switch {
	case before.Sliding && !row.Sliding:
		out = append(out, "duplicates no longer extend retention; records keep their current expiry, however many duplicates arrive")
	case row.Sliding && !before.Sliding:
		out = append(out, "duplicates now extend retention, including for existing records, so storage use will grow")
	}
	switch {
	case row.GrantTooOld && !before.GrantTooOld:
		out = append(out, "events whose records may have expired are now granted as new and may run again")
	case before.GrantTooOld && !row.GrantTooOld:
		out = append(out, "events whose records may have expired are now TOO_OLD")
	}
	if row.EventTimeRequired && !before.EventTimeRequired {
		out = append(out, "claims without event_time are now rejected")
	}
	return out
}

func (a *Admin) readConsumer(ctx context.Context, id claim.TenantID, name string) (*warifuv1.Consumer, error) {
	snap, err := a.loadSnapshot(ctx)
	if err != nil {
		return nil, readFault(err)
	}
	row := snap.declared(id, snap.storedName(id, name))
	if row == nil {
		return nil, errNoConsumer
	}
	c := a.consumerMessage(row)
	c.Aliases = snap.aliasesOf(id, row.Name)
	return c, nil
}

// GetConsumer returns a declared consumer.
func (s *tenantService) GetConsumer(ctx context.Context, m *warifuv1.GetConsumerRequest) (*warifuv1.GetConsumerResponse, error) {
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	c, err := s.readConsumer(ctx, actor.tenantID(), m.GetName())
	return &warifuv1.GetConsumerResponse{Consumer: c}, err
}

// ListConsumers pages through declared consumers.
func (s *tenantService) ListConsumers(ctx context.Context, m *warifuv1.ListConsumersRequest) (*warifuv1.ListConsumersResponse, error) {
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "consumers", m.GetPageSize(), m.GetPageToken(), m.GetPrefix())
	if err != nil {
		return nil, err
	}
	rows, cursor := firstPage(actor.consumersOf(actor.tenantID(), m.GetPrefix(), string(p.cursor)), p.limit, func(c *registry.Consumer) string { return c.Name })
	res := &warifuv1.ListConsumersResponse{NextPageToken: s.nextPageToken(&p, cursor), JournalMissing: s.journalMissing(ctx)}
	for _, row := range rows {
		c := s.consumerMessage(row)
		c.Aliases = actor.aliasesOf(row.Tenant, row.Name)
		res.Consumers = append(res.Consumers, c)
	}
	return res, nil
}

// DeleteConsumer undeclares a consumer. Its row is marked as retired and reset to the default
// policy. The row keeps its retention history, so that expired events are not mistaken for new
// ones. It also keeps its list of encryption keys, so that results whose keys were destroyed stay
// unreadable.
func (s *tenantService) DeleteConsumer(ctx context.Context, m *warifuv1.DeleteConsumerRequest) (*warifuv1.DeleteConsumerResponse, error) {
	if err := validateChange(m.GetChange(), true); err != nil {
		return nil, err
	}
	actor, err := s.tenantCaller(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	before := actor.consumer(actor.tenantID(), m.GetName())
	if before == nil {
		return nil, errNoConsumer
	}
	if err := actor.checkNotAlias(m.GetName()); err != nil {
		return nil, err
	}
	if aliases := actor.aliasesOf(actor.tenantID(), m.GetName()); len(aliases) > 0 {
		return nil, fault.New(warifuv1.Reason_REASON_PRECONDITION,
			fmt.Sprintf("workers may still use this consumer under the name %s; remove its aliases first", aliases[0]))
	}
	then := "new claims use the default policy"
	if actor.tenant.StrictConsumers {
		then = "new claims are rejected"
	}
	c := s.consequence(ctx, actor.tenant, m.GetName(), []string{then + "; existing records remain until they expire"})
	if m.GetChange().GetDryRun() {
		return &warifuv1.DeleteConsumerResponse{Consequence: c}, checkVersion(m.GetChange(), before.Version)
	}
	row := retired(before)
	if old := previousRetention(before); tenant.EffectiveRetention(&row) > old {
		if err := s.recordRetentionRaise(&row, old); err != nil {
			return nil, err
		}
	}
	row.Version = m.GetChange().GetExpectedVersion()
	err = s.apply(ctx, registry.Change{
		ID: actor.changeID(m), Consumers: []registry.Write[registry.Consumer]{registry.Put(row)},
		Audit: []registry.AuditEntry{actor.auditEntry("consumer.delete", m.GetName(), m.GetChange(), s.consumerMessage(before), nil)},
	})
	if err != nil {
		return nil, writeFault(err)
	}
	return &warifuv1.DeleteConsumerResponse{Consequence: c}, nil
}

func retired(row *registry.Consumer) registry.Consumer {
	return registry.Consumer{Head: row.Head, Tenant: row.Tenant, Name: row.Name, Retired: true, Raises: row.Raises, DataKeys: row.DataKeys}
}

// windowChangeNotes reports how many observed redeliveries would have missed a consumer's new
// window. Unavailable statistics produce a note and do not block the change.
func (a *Admin) windowChangeNotes(ctx context.Context, before, row *registry.Consumer) []string {
	newWindow := effectiveWindow(row)
	if a.cfg.Redeliveries == nil || before == nil || before.Retired || newWindow == effectiveWindow(before) {
		return nil
	}
	seen, err := a.cfg.Redeliveries.Observed(ctx, row.Tenant, row.Name)
	if err != nil {
		a.cfg.Logger.WarnContext(ctx, "cannot read redelivery statistics", "error", err)
		return []string{"redelivery statistics are unavailable, so the effect of the new window is unknown"}
	}
	total := seen.Ages.Total()
	if total == 0 {
		return nil
	}
	least, most := seen.Ages.Beyond(newWindow)
	count := fmt.Sprint(most)
	if least != most {
		count = fmt.Sprintf("%d to %d", least, most)
	}
	return []string{fmt.Sprintf("of %s observed since %s, %s would have arrived after the new window of %s",
		format.Plural(total, "redelivery", "redeliveries"), seen.Since.Std().Format("2006-01-02"), count, window.Text(newWindow))}
}

func effectiveWindow(c *registry.Consumer) time.Duration {
	return cmp.Or(c.Window, claim.WindowDefault)
}
