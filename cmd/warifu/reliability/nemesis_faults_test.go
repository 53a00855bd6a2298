package reliability_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect/v2"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/shared/backoff"
)

// This file injects the faults of the nemesis test, while workers keep handling events. A failover is
// lossy if the new primary lacks some commits. A server must then set a restore mark, which refuses
// earlier events. The registry is the part of the database that holds consumers and API keys, and
// servers cache it by its revision number. An alias is another name of the consumer, from a rename.

const noServer = -1

// nemesis injects scheduled faults into a replicated installation, and records them in the ledger.
type nemesis struct {
	*replicatedInstallation
	rng       *rand.Rand
	ledger    *faultLedger
	load      *workload
	keys      *keyProber
	operators []*operator // one for each server
	// sentinel is a completed event, by which a server shows that it knows an alias.
	sentinel op
	names    int // the number of new consumer names so far, one per round
	round    roundState
}

// roundState is what the faults of the current round have left.
type roundState struct {
	paused   int // a server, or noServer
	pausedAt time.Time
	// lostRevision is the old primary's registry revision, if the paused server has missed a lossy failover.
	lostRevision int64

	lock     string // the statement, or ""
	lockedAt time.Time
	unlock   func()

	lagSince time.Time
	failover *failover

	name    string // for the next rename
	alias   string // name, once the rename is acknowledged
	revoked *probedKey
}

// runRound injects one schedule's faults, and returns when the servers have recovered.
func (n *nemesis) runRound(s schedule) {
	n.names++
	n.round = roundState{paused: noServer, name: fmt.Sprint("orders-", n.names)}
	var last time.Duration
	for _, next := range s {
		noError(n.t, backoff.Sleep(n.t.Context(), next.at-last))
		last = next.at
		if next.action != changeRegistry {
			n.t.Logf("%s %s", n.ledger.clock(time.Now()), next.action)
		}
		n.perform(next.action)
	}
	f := n.round.failover
	if f != nil {
		noError(n.t, n.standby.Rejoin(n.t.Context(), n.primary))
	}
	n.awaitRecovery()
	if f != nil && !f.lossy() {
		n.checkNoLossReported(f)
	}
}

func (n *nemesis) perform(a action) {
	switch a {
	case startLag:
		n.round.lagSince = time.Now()
		n.startLag()
	case lossyFailover:
		n.failOverLossily()
	case acceptLoss:
		n.ledger.accepted(n.operator().restoreMark().GetAt().AsTime().Add(acceptSkew))
		n.operator().acceptMark()
	case syncFailover:
		noError(n.t, n.primary.RequireStandby(n.t.Context()))
		noError(n.t, n.standby.CatchUp(n.t.Context(), n.primary))
		n.replacePrimary(n.primary.Kill)
	case switchover:
		n.replacePrimary(n.primary.Stop)
	case pauseServer:
		n.round.paused = n.rng.IntN(len(n.servers))
		n.round.pausedAt = time.Now()
		n.servers[n.round.paused].pause()
	case resumeServer:
		n.resumeServer()
	case lockTable:
		n.lock(tableLock)
	case lockRows:
		n.lock(rowLocks)
	case endLock:
		n.endLock()
	case declareName:
		n.tryChange("consumers", "put", n.round.name)
	case deleteName:
		n.tryChange("consumers", "delete", n.round.name)
	case renameConsumer:
		n.rename()
	case revokeKey:
		n.revoke()
	case changeRegistry:
		if n.round.lock != tableLock { // each change would take seconds, and delay the schedule
			n.operator().changeRegistry()
		}
	case noFailover:
	}
}

// runningServer returns a server that is not paused. It alternates between rounds.
func (n *nemesis) runningServer() int {
	if n.round.paused != noServer {
		return 1 - n.round.paused
	}
	return n.names % len(n.servers)
}

func (n *nemesis) operator() *operator { return n.operators[n.runningServer()] }

// tryChange reports whether a change was acknowledged. Another fault may prevent that.
func (n *nemesis) tryChange(args ...string) bool {
	err := n.operator().tryChange(append(args, "--tenant", "acme")...)
	if err != nil {
		n.t.Logf("not acknowledged: %v", err)
	}
	return err == nil
}

func (n *nemesis) rename() {
	if n.tryChange("consumers", "rename", firstName, n.round.name) {
		n.round.alias = n.round.name
		n.load.addName(n.round.alias)
		n.load.redeliverAll()
	}
}

func (n *nemesis) revoke() {
	key := n.keys.unusedKey()
	if n.tryChange("keys", "revoke", key.id) {
		n.round.revoked = key
		n.keys.watch(key)
	}
}

func (n *nemesis) lock(statement string) {
	n.round.lock = statement
	n.round.lockedAt = time.Now()
	n.round.unlock = holdLock(n.t, n.primaryURL(), statement)
}

func (n *nemesis) endLock() {
	if n.round.lock == "" {
		return
	}
	n.round.unlock()
	n.ledger.locked(heldLock{
		period:         since(n.round.lockedAt),
		blocksRecovery: n.round.lock == tableLock && n.round.failover != nil,
	})
	n.round.lock = ""
}

// resumeServer first lets a new primary reach the revision that the server has cached. Ordinary
// changes do that too, but rarely at the moment when the server wakes.
func (n *nemesis) resumeServer() {
	for range n.round.lostRevision - n.revision() {
		n.operator().changeRegistry()
	}
	n.load.redeliverAll()
	n.servers[n.round.paused].resume()
	n.ledger.unreachable(n.round.paused, since(n.round.pausedAt))
	n.round.paused = noServer
}

// failOverLossily keeps a witness running. Only a server that made a lost commit can detect the loss,
// and only one that loaded a lost revocation or alias can restore it. So a running server does all
// three before the crash, and no server is paused between the crash and the mark. The checker
// therefore excuses no grant of a lost event.
func (n *nemesis) failOverLossily() {
	if n.round.lock == tableLock {
		n.endLock() // the witness has to write
	}
	n.operator().eventually("a witness", n.prepareWitness)
	if n.round.paused != noServer {
		n.round.lostRevision = n.revision()
	}
	n.replacePrimary(n.primary.Kill)
	n.ledger.marked(n.round.failover, n.operator().awaitOpenMark().GetMarkedAt().AsTime())
}

// prepareWitness checks that the running server has loaded this round's revocation and alias, and
// then has it make a commit that the failover will lose.
func (n *nemesis) prepareWitness(ctx context.Context) error {
	server := n.runningServer()
	if key := n.round.revoked; key != nil {
		if err := key.use(ctx, server); connect.CodeOf(err) != connect.CodeUnauthenticated {
			return errors.Join(errors.New("it has not loaded the revocation"), err)
		}
	}
	if n.round.alias != "" {
		res, err := n.clients[server].Lookup(ctx, &warifuv1.LookupRequest{Consumer: n.round.alias, EventId: n.sentinel.event})
		if res.GetRecord().GetState() != warifuv1.State_STATE_COMPLETED {
			return errors.Join(errors.New("it has not loaded the alias"), err)
		}
	}
	_, err := n.clients[server].claimNew(firstName)
	return err
}

func (n *nemesis) replacePrimary(stop func() error) {
	start := time.Now()
	noError(n.t, stop())
	n.endLock()
	n.promote()
	n.round.failover = &failover{period: since(start), lagSince: n.round.lagSince}
	n.ledger.failedOver(n.round.failover)
	n.load.redeliverAll()
}

// awaitRecovery waits until every server grants new events.
func (n *nemesis) awaitRecovery() {
	for i, client := range n.clients {
		n.operators[i].eventually(fmt.Sprint("no-recovery: server ", i, " to grant"), func(context.Context) error {
			_, err := client.claimNew(firstName)
			return err
		})
	}
}

// checkNoLossReported requires that a lossless failover left no restore mark and no finding, which
// is a problem report for operators. It runs once all servers have granted, and so have checked the
// new primary.
func (n *nemesis) checkNoLossReported(f *failover) {
	if mark := n.operator().restoreMark(); mark.GetMarkedAt().AsTime().After(f.from) {
		n.ledger.violate(falseLoss, "a lossless failover set the mark {%v}", mark)
	}
	for _, finding := range n.operator().lossFindings() {
		var details struct{ Until time.Time }
		noError(n.t, json.Unmarshal([]byte(finding.GetDetails()), &details))
		if details.Until.After(f.from) {
			n.ledger.violate(falseLoss, "a lossless failover raised the finding %s", finding.GetDetails())
		}
	}
}
