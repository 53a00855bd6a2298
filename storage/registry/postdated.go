package registry

import "context"

// EndLeases ends every live lease and keeps its cursor. After store time has moved
// back, the lease of a stopped server would otherwise last for the length of the jump.
func EndLeases(ctx context.Context, r Registry) error {
	all, err := r.Leases(ctx)
	if err != nil {
		return err
	}
	for i := range all.Leases {
		if l := &all.Leases[i]; l.Until > all.Now {
			if err := r.Unlease(ctx, l.Name, l.Fence); err != nil {
				return err
			}
		}
	}
	return nil
}
