package txgroup

import (
	"errors"
	"io"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// A group collects the work of several members, to run it in one transaction. Two of three members join
// at once. The group must run once, as soon as the last member joins or leaves, or after its maximum wait
// of a second. Every member that joined gets the run's error.
func TestGroupRunsOnceTheLastMemberJoinsLeavesOrIsLate(t *testing.T) {
	for name, c := range map[string]struct {
		members int // in the run
		waited  time.Duration
	}{"joins": {3, 0}, "leaves": {2, 0}, "is late": {2, time.Second}} {
		synctest.Test(t, func(t *testing.T) {
			var runs []int
			run := func(all []any) error { runs = append(runs, len(all)); return io.EOF }
			join := func(m *Member) {
				if joined, err := m.Join(name, run); !joined || !errors.Is(err, io.EOF) {
					t.Errorf("%s: Join = %v, %v; want true and the run's error", name, joined, err)
				}
			}
			first, start := New(time.Second), time.Now()
			second, last := first.Add(), first.Add()
			var calls sync.WaitGroup
			calls.Go(func() { join(first) })
			calls.Go(func() { join(second) })
			synctest.Wait()
			first.Leave() // must not count twice
			synctest.Wait()
			switch name {
			case "joins":
				join(last)
			case "leaves":
				last.Leave()
			}
			calls.Wait()
			for _, m := range []*Member{first, last, last.Add(), nil} {
				if joined, _ := m.Join(name, run); joined {
					t.Errorf("%s: joined a group that has ended", name)
				}
			}
			if waited := time.Since(start); len(runs) != 1 || runs[0] != c.members || waited != c.waited {
				t.Errorf("%s: group sizes %v after %v, want one run with %+v", name, runs, waited, c)
			}
		})
	}
}

// A call that has left may be waiting for a lock, which must not hold up the others.
func TestMemberThatHasLeftAddsNoOther(t *testing.T) {
	m := New(time.Second)
	m.Leave()
	if m.Add() != nil {
		t.Error("Add returned a member after Leave, want nil")
	}
}
