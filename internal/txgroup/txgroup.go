// Package txgroup lets concurrent calls to one store share a transaction. The caller makes each call
// a member of a group, and the driver runs the members' work together. Membership travels in the
// context, so it passes through store decorators. A driver may ignore it.
package txgroup

import (
	"context"
	"sync"
	"time"
)

type group struct {
	waitMax time.Duration
	wake    chan struct{} // tells one waiting member that the last of the others has left
	done    chan struct{} // closed once err is set
	err     error

	mu struct {
		sync.Mutex
		expected int // members that have neither joined nor left
		work     []any
		started  bool
	}
}

// Member is one call's place in a group. It is safe for concurrent use. A nil Member is in no group,
// and its methods do nothing.
type Member struct {
	g    *group
	used bool // it has joined or left; guarded by g.mu
}

// New returns the first member of a new group. Members wait for each other for at most waitMax.
func New(waitMax time.Duration) *Member {
	g := &group{waitMax: waitMax, wake: make(chan struct{}, 1), done: make(chan struct{})}
	g.mu.expected = 1
	return &Member{g: g}
}

// Add returns a new member of m's group. It returns nil once m has joined or left.
func (m *Member) Add() *Member {
	if m == nil {
		return nil
	}
	m.g.mu.Lock()
	defer m.g.mu.Unlock()
	if m.used {
		return nil
	}
	m.g.mu.expected++
	return &Member{g: m.g}
}

// Leave tells the others not to wait for m. It does nothing after Join.
func (m *Member) Leave() {
	if _, last := m.arrive(nil); last {
		select {
		case m.g.wake <- struct{}{}:
		default:
		}
	}
}

// Join adds work to the group and waits for the other members. One of them then calls its run with
// the work of all, and each gets that error. Join returns false, and runs nothing, if m has joined
// or left before, or the group has started without it.
func (m *Member) Join(work any, run func(all []any) error) (joined bool, err error) {
	joined, last := m.arrive(work)
	if !joined {
		return false, nil
	}
	g := m.g
	if !last {
		timer := time.NewTimer(g.waitMax)
		defer timer.Stop()
		select {
		case <-g.done:
		case <-g.wake:
		case <-timer.C:
		}
	}
	if all := g.start(); all != nil {
		g.err = run(all)
		close(g.done)
	}
	<-g.done
	return true, g.err
}

func (m *Member) arrive(work any) (inTime, last bool) {
	if m == nil {
		return false, false
	}
	g := m.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.used || g.mu.started {
		return false, false
	}
	m.used = true
	g.mu.expected--
	if work != nil {
		g.mu.work = append(g.mu.work, work)
	}
	return true, g.mu.expected == 0
}

// start returns the group's work to its first caller, and nil to the others.
func (g *group) start() (all []any) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all, g.mu.work, g.mu.started = g.mu.work, nil, true
	return all
}

type memberKey struct{}

// NewContext returns a context for m's store call.
func NewContext(ctx context.Context, m *Member) context.Context {
	if m == nil {
		return ctx
	}
	return context.WithValue(ctx, memberKey{}, m)
}

// FromContext returns the member in ctx, or nil.
func FromContext(ctx context.Context) *Member {
	m, _ := ctx.Value(memberKey{}).(*Member)
	return m
}
