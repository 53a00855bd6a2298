package admin

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/addressgroup"
	"github.com/warifu/warifu/server/internal/session"
	"github.com/warifu/warifu/storage/claim"
)

var (
	errSharedSession = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
		"only a platform admin can end this session; nothing was ended; to end its access to your tenant, unbind the group or revoke the key")
	errPrefixSessions = fault.New(warifuv1.Reason_REASON_PERMISSION_DENIED,
		"sessions cover all of a tenant's consumers, but the API key has a consumer prefix")
)

type sessionService struct{ *Admin }

// visibleSession is a session as one caller may see it.
type visibleSession struct {
	message *warifuv1.Session
	note    string
	// order sorts the newest session first.
	order string
	// shared is set if the session can open a tenant that the message does not name.
	shared bool
}

// ListSessions returns one page of live sessions.
func (s *sessionService) ListSessions(ctx context.Context, m *warifuv1.ListSessionsRequest) (*warifuv1.ListSessionsResponse, error) {
	actor, all, err := s.visibleSessions(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	p, err := s.parsePage(actor, "sessions", m.GetPageSize(), m.GetPageToken(), m.GetSearch())
	if err != nil {
		return nil, err
	}
	search := strings.ToLower(strings.TrimSpace(m.GetSearch()))
	all = slices.DeleteFunc(all, func(v visibleSession) bool {
		text := strings.Join([]string{v.message.GetPerson(), v.message.GetName(), v.message.GetKeyId()}, "\n")
		return v.order <= string(p.cursor) || !strings.Contains(strings.ToLower(text), search)
	})
	head, cursor := firstPage(all, p.limit, func(v visibleSession) string { return v.order })
	res := &warifuv1.ListSessionsResponse{NextPageToken: s.nextPageToken(&p, cursor)}
	for _, v := range head {
		res.Sessions = append(res.Sessions, v.message)
	}
	return res, nil
}

// EndSessions ends one session, or all of a person's.
func (s *sessionService) EndSessions(ctx context.Context, m *warifuv1.EndSessionsRequest) (*warifuv1.EndSessionsResponse, error) {
	if err := validateChange(m.GetChange(), false); err != nil {
		return nil, err
	}
	if (m.GetId() == "") == (m.GetPerson() == "") {
		return nil, fault.Invalid("id", "a session's ID, or empty if person is set")
	}
	actor, all, err := s.visibleSessions(ctx, m.GetTenant())
	if err != nil {
		return nil, err
	}
	all = slices.DeleteFunc(all, func(v visibleSession) bool { return !selects(m, v.message) })
	res := &warifuv1.EndSessionsResponse{}
	for _, v := range all {
		if v.shared && actor.call.Principal.Tenant != nil {
			return nil, errSharedSession
		}
		res.Sessions = append(res.Sessions, v.message)
	}
	if len(all) == 0 || m.GetChange().GetDryRun() {
		return res, nil
	}
	if err := s.writeAuditEntry(ctx, actor, "session.end", cmp.Or(m.GetId(), m.GetPerson()), m, all[0].message); err != nil {
		return nil, err
	}
	for _, v := range all {
		if err := session.End(ctx, s.cfg.Registry, v.note); err != nil {
			return nil, writeFault(err)
		}
	}
	return res, nil
}

func selects(m *warifuv1.EndSessionsRequest, s *warifuv1.Session) bool {
	if m.GetId() != "" {
		return s.GetId() == m.GetId()
	}
	// Without a verified address, an admin knows the person only by name.
	want := addressgroup.Of(m.GetPerson())
	return addressgroup.Of(s.GetPerson()) == want || addressgroup.Of(s.GetName()) == want
}

// visibleSessions returns the sessions that the caller may see, newest first.
func (s *sessionService) visibleSessions(ctx context.Context, tenantName string) (*caller, []visibleSession, error) {
	actor, err := s.resolveCaller(ctx, tenantName)
	if err != nil {
		return nil, nil, err
	}
	if actor.call.Principal.ConsumerPrefix != "" {
		return nil, nil, errPrefixSessions
	}
	stored, err := session.List(ctx, s.cfg.Registry)
	if err != nil {
		return nil, nil, readFault(err)
	}
	var all []visibleSession
	for i := range stored {
		if v, ok := s.view(actor, &stored[i]); ok {
			all = append(all, v)
		}
	}
	slices.SortFunc(all, func(a, b visibleSession) int { return cmp.Compare(a.order, b.order) })
	return actor, all, nil
}

// view returns false if the caller may not see the session.
func (s *sessionService) view(actor *caller, stored *session.Stored) (visibleSession, bool) {
	now := s.cfg.Clock()
	key := actor.keys.Get(stored.ActingKeyID())
	if key != nil && stored.Person == "" && endOf(key, claim.FromTime(now)) != 0 {
		return visibleSession{}, false // the session ended with its key
	}
	m := &warifuv1.Session{
		Id: stored.ID(), Person: stored.Person, Name: stored.Name, KeyId: stored.ActingKeyID(), Platform: key != nil && key.Tenant == 0,
		CreatedAt: optionalTimestamp(stored.Created), ExpiresAt: optionalTimestamp(stored.Expires),
	}
	if stored.Person != "" {
		m.CheckedAt = optionalTimestamp(stored.LastChecked())
	}
	if key != nil && actor.tenants.Get(key.Tenant) != nil {
		m.Tenants = append(m.Tenants, actor.tenants.Get(key.Tenant).Name)
	}
	for _, p := range s.cfg.Directory.Memberships(stored.Groups, "", now) {
		m.Tenants = append(m.Tenants, p.Tenant.Name)
	}
	m.Tenants = slices.Compact(slices.Sorted(slices.Values(m.GetTenants())))
	v := visibleSession{message: m, note: stored.Note, order: fmt.Sprintf("%016x%s", math.MaxInt64-int64(stored.Created), m.GetId())}
	if actor.tenant == nil {
		return v, true
	}
	if m.GetPlatform() || !slices.Contains(m.GetTenants(), actor.tenant.Name) {
		return v, false
	}
	v.shared = len(m.GetTenants()) > 1
	if m.GetKeyId() != "" && (key == nil || key.Tenant != actor.tenant.ID) { // the configuration file can define keys too
		v.shared, m.KeyId = true, ""
	}
	m.Tenants = []string{actor.tenant.Name}
	return v, true
}
