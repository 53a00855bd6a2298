package console

import (
	"sync"
	"time"
)

const (
	// cachedSessionsMax bounds the sessions that this server looked up and remembers.
	cachedSessionsMax = 4096
	// signInsPerMinuteMax bounds how many sessions one of them begins at one server in a minute:
	// each is written to the store.
	signInsPerMinuteMax = 60
	// reloadEvery is how often a session is looked up: what ended it at another server
	// ends it here within that time, as revoking a key does.
	reloadEvery = 5 * time.Second
	// renewEvery is how often a session is written because somebody is there. It ends
	// by so much earlier than its idle time says, at most.
	renewEvery = time.Minute
)

// sessionCache is what a server knows of sessions. The zero value knows none.
type sessionCache struct {
	sync.Mutex
	entries map[string]*cachedSession // by name
	minute  int64                     // that begun is of
	signIns map[string]int            // sessions by key and person
}

// cacheAction is what a call does about its session.
type cacheAction int

const (
	useCached      cacheAction = iota // go by what is known
	reload                            // look it up
	reloadAndRenew                    // look it up, and have it live on
	failFast                          // the store was asked a moment ago, and did not answer
)

// get returns what is known of a session, the zero value if nothing is, and what to
// do. While one call looks it up, others go by what is known. A clock may be set back.
func (m *sessionCache) get(t *token, now time.Time, active bool) (cached cachedSession, next cacheAction) {
	m.Lock()
	defer m.Unlock()
	k := m.entries[t.name]
	if k == nil {
		return cached, reload
	}
	due := active && k.valid(t, now) && now.Sub(k.renewedAt).Abs() >= renewEvery
	// One that was asked for and not answered, or not yet, waits its turn.
	if unanswered := !k.triedAt.Equal(k.loadedAt); now.Sub(k.triedAt).Abs() < reloadEvery && (unanswered || !due) {
		if k.usable(t, now) {
			return *k, useCached
		}
		if now.Sub(k.loadedAt).Abs() >= outageMax {
			return *k, failFast
		}
	}
	cached = *k
	k.triedAt = now
	if due {
		return cached, reloadAndRenew
	}
	return cached, reload
}

// put keeps a copy of its own: what it notes there nobody reads meanwhile.
func (m *sessionCache) put(name string, r cachedSession) {
	m.Lock()
	defer m.Unlock()
	if m.entries == nil {
		m.entries = map[string]*cachedSession{}
	}
	if _, exists := m.entries[name]; !exists && len(m.entries) >= cachedSessionsMax {
		for other := range m.entries { // any: it is looked up again
			delete(m.entries, other)
			break
		}
	}
	m.entries[name] = &r
}

func (m *sessionCache) remove(name string) {
	m.Lock()
	defer m.Unlock()
	delete(m.entries, name)
}

// allowSignIn counts a session that somebody is to begin, and reports whether they may.
func (m *sessionCache) allowSignIn(user string, now time.Time) bool {
	m.Lock()
	defer m.Unlock()
	if minute := now.Unix() / int64(time.Minute/time.Second); m.minute != minute || m.signIns == nil {
		m.minute, m.signIns = minute, map[string]int{}
	}
	m.signIns[user]++
	return m.signIns[user] <= signInsPerMinuteMax
}
