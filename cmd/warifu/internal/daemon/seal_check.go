package daemon

import (
	"context"
	"fmt"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/stores"
	"github.com/warifu/warifu/storage/registry"
	"github.com/warifu/warifu/storage/sealed"
)

// checkSeal refuses to start where results are sealed with a key that is not
// configured, or is another one under the same name: such a server would write
// plain results beside sealed ones, and answer duplicates without theirs.
//
// known is all that the registry has, and the ring has been told of it. Rows that
// cannot be read are passed over: whoever they are of gets no answer anyway.
func (d *daemon) checkSeal(ctx context.Context, known *registry.Changes, ring *sealed.Ring) error {
	keks, err := d.config.KEKs()
	if err != nil {
		return exit.With(exit.Usage, err)
	}
	configured := map[string]bool{}
	for _, k := range keks {
		configured[k.ID()] = true
	}
	needed := stores.LiveKeys(known)
	for kek := range needed {
		if !configured[kek] {
			return exit.With(exit.Usage, fmt.Errorf("results in this store are encrypted with the key %q, which is not in seal_key_files; add the key or shred the results", kek))
		}
	}
	if ring == nil {
		return nil
	}
	for kek, k := range needed {
		if _, err := ring.Open(ctx, k.Tenant, k.Consumer, k.ID); err != nil {
			return exit.With(exit.Usage, fmt.Errorf("the key %q in seal_key_files cannot decrypt the data that was encrypted under that ID: %w", kek, err))
		}
	}
	return nil
}
