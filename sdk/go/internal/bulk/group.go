package bulk

import (
	"sync"
	"time"
)

// stragglerWait limits how long the first arrival waits for the other members. One slow claim or recovery
// lookup must not hold up the events that already have leases.
const stragglerWait = 5 * time.Second

// Group is a barrier. Its members work concurrently, and those whose events must run arrive with a value.
type Group[T any] struct {
	changed chan struct{}

	mu       sync.Mutex
	expected int // members that have neither arrived nor left
	present  int // members that have not left
	arrived  []T
}

// Member belongs to a [Group].
type Member[T any] struct {
	group *Group[T]
	state memberState // guarded by group.mu
}

type memberState uint8

const (
	expected memberState = iota
	arrived
	left
)

// NewGroup returns a group and its n members. Each must call [Member.Leave].
func NewGroup[T any](n int) (*Group[T], []Member[T]) {
	g := &Group[T]{changed: make(chan struct{}, 1), expected: n, present: n}
	members := make([]Member[T], n)
	for i := range members {
		members[i].group = g
	}
	return g, members
}

// Arrive passes v to [Group.Next]. It returns false if the member has left.
func (m *Member[T]) Arrive(v T) bool {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if m.state == left {
		return false
	}
	g.arrived = append(g.arrived, v)
	m.become(arrived)
	if len(g.arrived) == 1 {
		g.notify()
	}
	return true
}

// Leave ends the membership. It reports whether this was the last member.
func (m *Member[T]) Leave() (last bool) {
	g := m.group
	g.mu.Lock()
	defer g.mu.Unlock()
	m.become(left)
	if g.present--; g.present == 0 {
		g.notify()
	}
	return g.present == 0
}

func (m *Member[T]) become(state memberState) {
	if g := m.group; m.state == expected {
		if g.expected--; g.expected == 0 {
			g.notify()
		}
	}
	m.state = state
}

func (g *Group[T]) notify() {
	select {
	case g.changed <- struct{}{}:
	default:
	}
}

// Next waits until no member is expected, and returns the new arrivals. It returns nil once all members have left.
// Only one goroutine may call it.
func (g *Group[T]) Next() []T {
	var overdue <-chan time.Time
	for {
		g.mu.Lock()
		waiting := len(g.arrived) > 0
		ready := waiting && g.expected == 0 || g.present == 0
		g.mu.Unlock()
		if ready {
			return g.take()
		}
		if waiting && overdue == nil {
			overdue = time.After(stragglerWait)
		}
		select {
		case <-g.changed:
		case <-overdue:
			return g.take()
		}
	}
}

func (g *Group[T]) take() []T {
	g.mu.Lock()
	defer g.mu.Unlock()
	taken := g.arrived
	g.arrived = nil
	return taken
}
