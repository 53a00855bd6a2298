package storetime

import (
	"context"
	"errors"
)

// ErrDirection means that an operator chose the wrong correction for a clock jump. A clock that is
// ahead of store time needs ConfirmTime, and a clock that is behind needs RepairTime.
var ErrDirection = errors.New("the clock jumped the other way; confirm a clock that is ahead, and repair one that is behind")

// Keeper is a store whose time an operator can inspect and correct. When the store's clock jumps,
// store time does not jump with it. ConfirmTime and RepairTime accept the clock's new time. Both
// are durable, apply to all servers, and leave store time unchanged if the clock has not jumped.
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
