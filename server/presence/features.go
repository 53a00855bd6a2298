package presence

import (
	"context"
	"fmt"
	"time"

	"github.com/warifu/warifu/retention/window"
)

// Feature is a set of features that a server supports. The values appear in heartbeats, so they must
// not change.
type Feature uint64

// The features. Every supported server has ConsumerAliases, GroupBindings, TenantWebhooks and
// ClaimFileEncodings, but a 0.2.0 server refuses to use one that any heartbeat lacks.
const (
	ConsumerAliases Feature = 1 << iota
	GroupBindings
	TenantWebhooks
	// EncryptedWebhooks is reported only by a server that has a key-encryption key.
	EncryptedWebhooks
	ClaimFileEncodings
	// RenameLocks means that the server's inserts take the lock for which a rename waits. 0.2.0 lacks it.
	RenameLocks
)

// Current returns what this release supports. It is no constant, because its value grows.
func Current() Feature {
	return ConsumerAliases | GroupBindings | TenantWebhooks | EncryptedWebhooks | ClaimFileEncodings | RenameLocks
}

var featureNames = map[Feature]string{
	RenameLocks:       "consumer aliases that are added while claims run",
	EncryptedWebhooks: "encrypted webhooks, which need seal_key_files",
}

// UnsupportedError names a server that lacks a feature.
type UnsupportedError struct {
	Feature Feature
	Server  Member
}

// Error implements error.
func (e *UnsupportedError) Error() string {
	text := fmt.Sprintf("server %q, version %q, does not support %s; upgrade or stop it first", e.Server.Name, e.Server.Version, featureNames[e.Feature])
	if e.Server.Silent() {
		text += "; it is silent, and counts as gone in " + window.Text((ForgottenAfter - e.Server.Heard).Round(time.Second))
	}
	return text
}

// Require returns an *UnsupportedError if a listed server lacks the feature. A silent server counts,
// because it may only be paused or cut off from the store.
func (p *Presence) Require(ctx context.Context, feature Feature) error {
	if p.SoleServer {
		return nil
	}
	members, err := p.Members(ctx)
	if err != nil {
		return err
	}
	for _, m := range members {
		if m.Features&feature != feature {
			return &UnsupportedError{Feature: feature, Server: m}
		}
	}
	return nil
}
