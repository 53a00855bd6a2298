package storetime

import (
	"context"
	"errors"
)

// ErrDirection rejects the confirmation of a clock that is behind store time, and
// the repair of one that is ahead.
var ErrDirection = errors.New("the clock jumped the other way; confirm a clock that is ahead, and repair one that is behind")

// Keeper is a store whose time an operator can inspect and correct. ConfirmTime and
// RepairTime are durable, apply to all servers, and leave a trusted clock as it is.
type Keeper interface {
	// LastTime is an estimate of ReadTime that needs no I/O.
	LastTime() Reading
	// ReadTime reads the clock.
	ReadTime(ctx context.Context) (Reading, error)
	// ConfirmTime moves store time forward to the clock.
	ConfirmTime(ctx context.Context) error
	// RepairTime moves store time back to the clock. It keeps all records, and
	// later fencing tokens are larger than earlier ones.
	RepairTime(ctx context.Context) error
}
