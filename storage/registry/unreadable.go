package registry

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// Fault is a row that is stored and whose document cannot be read: what stands
// beside the document, and why. The document itself is left out. What is needed
// to delete the row is here: its identity, and in Head its version.
type Fault struct {
	Stored
	Err error // an ErrDocument
}

// RestorePrefix begins the IDs of the platform's jobs that mark restores, so that
// one which cannot be read is known all the same.
const RestorePrefix = "restore\x00"

// MarksRestore reports whether the row is a mark of a restore.
func (f *Fault) MarksRestore() bool {
	return f.Ref.Kind == KindJob && f.Tenant == 0 && strings.HasPrefix(f.Ref.Name, hex.EncodeToString([]byte(RestorePrefix)))
}

// Decode adds a stored row to what is loaded, or to what is Unreadable.
func (c *Changes) Decode(s *Stored) {
	var err error
	switch s.Ref.Kind {
	case KindTenant:
		err = add(&c.Tenants, s, Tenant{ID: s.Tenant}, func(t *Tenant) row { return t })
	case KindConsumer:
		_, name, _ := s.Ref.Parts()
		err = add(&c.Consumers, s, Consumer{Tenant: s.Tenant, Name: name}, func(v *Consumer) row { return v })
	case KindKey:
		err = add(&c.Keys, s, Key{ID: s.Ref.Name, Tenant: s.Tenant}, func(k *Key) row { return k })
	case KindFinding, KindJob:
		return // not loaded
	}
	note(&c.Unreadable, s, err)
}

// Decode adds a stored row to the page, or to what is Unreadable.
func (p *FindingPage) Decode(s *Stored) {
	note(&p.Unreadable, s, add(&p.Findings, s, Finding{}, func(f *Finding) row { return f }))
}

// Decode adds a stored row to the page, or to what is Unreadable.
func (p *JobPage) Decode(s *Stored) {
	note(&p.Unreadable, s, add(&p.Jobs, s, Job{}, func(j *Job) row { return j }))
}

// add appends s, unless it cannot be read. gone is what a tombstone is read as: it
// has no document. Every other row has to say by itself which it is.
func add[R any](to *[]R, s *Stored, gone R, as func(*R) row) error {
	var r R
	if s.Deleted {
		r = gone
	}
	if err := decode(s, as(&r)); err != nil {
		return err
	}
	*to = append(*to, r)
	return nil
}

func note(faults *[]Fault, s *Stored, err error) {
	if err == nil {
		return
	}
	f := Fault{Stored: *s, Err: err}
	f.Doc = nil
	*faults = append(*faults, f)
}

// unreadable is why a row cannot be read; nil: it can.
func (s *Stored) unreadable() error {
	switch s.Ref.Kind {
	case KindTenant:
		return decode(s, &Tenant{})
	case KindConsumer:
		return decode(s, &Consumer{})
	case KindKey:
		return decode(s, &Key{})
	case KindFinding:
		return decode(s, &Finding{})
	case KindJob:
		return decode(s, &Job{})
	}
	return fmt.Errorf("%w: %s has an unknown kind", ErrDocument, s.Ref)
}
