package sqlstore

// A store can prove only that its own commits survived. One that was cut off before a lossy failover
// finds nothing missing, and would grant the events whose loss another server is about to mark.

// InstanceChange is a restart, failover or rewrite of the claims table.
type InstanceChange struct {
	to *instance
}

// PendingChange returns the change for which Config.PauseOnChange has paused claims, if there is one.
// It does not query the database.
func (s *Store) PendingChange() (change InstanceChange, ok bool) {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	return m.change, m.change.to != nil
}

// AcknowledgeChange resumes claims, unless the database has changed again.
func (s *Store) AcknowledgeChange(change InstanceChange) {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	if m.change == change {
		m.change = InstanceChange{}
	}
}

// writableInstance returns the last verified instance, and whether writes to claims are paused.
func (s *Store) writableInstance() (in *instance, paused bool) {
	m := &s.wal.mu
	m.Lock()
	defer m.Unlock()
	return m.instance, !s.cfg.ContinueAfterLoss && len(m.losses) > 0 || m.change.to != nil
}
