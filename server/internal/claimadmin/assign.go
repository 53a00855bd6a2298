package claimadmin

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/server/fault"
	"github.com/warifu/warifu/server/internal/apierr"
	"github.com/warifu/warifu/server/internal/wire"
	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/claim"
	"github.com/warifu/warifu/storage/registry"
)

const (
	assignmentTTL = 30 * 24 * time.Hour
	// assigneeMax bounds a person's name, in bytes.
	assigneeMax = 128

	limitAssignee = "at most 128 bytes of UTF-8 without control characters"
)

// assignment names the operator who handles an in-doubt claim. It is stored as a note, which is an
// expiring registry entry, so it cannot affect the claim's record.
type assignment struct {
	Consumer string      `json:"consumer"`
	EventID  string      `json:"event_id"`
	Fence    claim.Fence `json:"fence"`
	Assignee string      `json:"assignee"`
	At       time.Time   `json:"at"`
}

func assignmentPrefix(id claim.TenantID) string { return registry.TenantNotes(id) + "assigned/" }

// assignmentName returns the name of an event's note. It hashes the consumer and event ID, because
// note names are limited in length and character set.
func assignmentName(k *claim.Key) string {
	sum := sha256.Sum256([]byte(k.Consumer + "\x00" + k.EventID))
	return assignmentPrefix(k.Tenant) + base64.RawURLEncoding.EncodeToString(sum[:])
}

// AssignClaim sets or clears the assignee of an in-doubt claim. It writes the audit entry first.
func (s *Service) AssignClaim(ctx context.Context, m *warifuv1.AssignClaimRequest) (*warifuv1.AssignClaimResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	_, key, f := s.validateRequest(actor, m)
	if f != nil {
		return nil, f
	}
	if len(m.GetAssignee()) > assigneeMax || strings.ContainsFunc(m.GetAssignee(), unicode.IsControl) {
		return nil, fault.Invalid("assignee", limitAssignee)
	}
	if s.cfg.Registry == nil {
		return nil, errNoAudit
	}
	found, err := s.cfg.Store.Get(ctx, []claim.Key{key})
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	if found[0].Err != nil {
		return nil, apierr.ForRead(found[0].Err)
	}
	if r := &found[0].Record; r.Effective(found[0].Now) != claim.InDoubt || r.Fence != claim.Fence(m.GetExpectedFence()) {
		return nil, apierr.Conflict(&found[0])
	}
	if m.GetAssignee() != "" {
		if err := s.checkAssignmentLimit(ctx, &key); err != nil {
			return nil, err
		}
	}
	return &warifuv1.AssignClaimResponse{}, s.assign(ctx, actor, &key, &found[0], m)
}

// checkAssignmentLimit rejects a new assignment if the tenant already has as many as
// ListAssignments can return.
func (s *Service) checkAssignmentLimit(ctx context.Context, k *claim.Key) error {
	all, err := s.cfg.Registry.Notes(ctx, assignmentPrefix(k.Tenant))
	if err != nil {
		return apierr.ForRead(err)
	}
	if len(all.Notes) < registry.NotesMax {
		return nil
	}
	if slices.ContainsFunc(all.Notes, func(n registry.Note) bool { return n.Name == assignmentName(k) }) {
		return nil
	}
	return fault.New(warifuv1.Reason_REASON_PRECONDITION,
		fmt.Sprintf("the tenant has reached the limit of %d assigned claims; resolve or unassign some first", registry.NotesMax))
}

func (s *Service) assign(ctx context.Context, actor *wire.Actor, k *claim.Key, f *storage.Found, m *warifuv1.AssignClaimRequest) error {
	doc, err := json.Marshal(assignment{
		Consumer: k.Consumer, EventID: k.EventID, Fence: f.Record.Fence, Assignee: m.GetAssignee(), At: f.Now.Std(),
	})
	if err != nil {
		return fmt.Errorf("write an assignment: %w", err)
	}
	entry := s.auditEntry(actor, k, f, "claim.assign", m.GetReason())
	entry.Before, entry.After = nil, doc
	if err := s.audit(ctx, []registry.AuditEntry{entry}); err != nil {
		return err
	}
	if m.GetAssignee() == "" {
		err = s.cfg.Registry.DropNote(ctx, assignmentName(k))
	} else {
		err = s.cfg.Registry.PutNote(ctx, assignmentName(k), doc, assignmentTTL)
	}
	if err != nil {
		return apierr.ForWrite(err)
	}
	return nil
}

// ListAssignments returns the assignments for the consumers that the API key can access.
func (s *Service) ListAssignments(ctx context.Context, m *warifuv1.ListAssignmentsRequest) (*warifuv1.ListAssignmentsResponse, error) {
	actor, err := wire.ResolveActor(ctx, s.cfg.Directory, m.GetTenant())
	if err != nil {
		return nil, err
	}
	res := &warifuv1.ListAssignmentsResponse{}
	if s.cfg.Registry == nil {
		return res, nil
	}
	all, err := s.cfg.Registry.Notes(ctx, assignmentPrefix(actor.Tenant.ID))
	if err != nil {
		return nil, apierr.ForRead(err)
	}
	for i := range all.Notes {
		var a assignment
		if err := json.Unmarshal(all.Notes[i].Doc, &a); err != nil {
			return nil, fmt.Errorf("read an assignment: %w", err)
		}
		if actor.Call.Principal.Consumer(a.Consumer) {
			res.Assignments = append(res.Assignments, &warifuv1.Assignment{
				Consumer: a.Consumer, EventId: a.EventID, Fence: int64(a.Fence), Assignee: a.Assignee, AssignedTime: timestamppb.New(a.At),
			})
		}
	}
	return res, nil
}

// EraseAssignment deletes an event's assignment if the callback accepts its fencing token.
func EraseAssignment(ctx context.Context, reg registry.Registry, k *claim.Key, erased func(claim.Fence) bool) error {
	found, err := reg.Notes(ctx, assignmentName(k))
	if err != nil || len(found.Notes) == 0 {
		return err
	}
	var a assignment
	if json.Unmarshal(found.Notes[0].Doc, &a) != nil {
		a.Fence = 0 // an unreadable assignment counts as the oldest
	}
	if !erased(a.Fence) {
		return nil
	}
	return reg.DropNote(ctx, assignmentName(k))
}

// unassign deletes the assignments of resolved claims. A failure is harmless: a leftover assignment
// eventually expires, and its fencing token keeps it from applying to a later attempt.
func (s *Service) unassign(ctx context.Context, actor *wire.Actor, decided []claim.Key) {
	all, err := s.cfg.Registry.Notes(ctx, assignmentPrefix(actor.Tenant.ID))
	if err == nil {
		assigned := map[string]bool{}
		for i := range all.Notes {
			assigned[all.Notes[i].Name] = true
		}
		for i := range decided {
			if name := assignmentName(&decided[i]); assigned[name] {
				err = errors.Join(err, s.cfg.Registry.DropNote(ctx, name))
			}
		}
	}
	if err != nil {
		s.cfg.Logger.Info("cannot remove the assignments of resolved claims; they remain until they expire", "cause", err)
	}
}
