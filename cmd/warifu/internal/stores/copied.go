package stores

import (
	"errors"
	"fmt"
	"time"

	"github.com/warifu/warifu/cmd/warifu/internal/exit"
	"github.com/warifu/warifu/cmd/warifu/internal/output"
	"github.com/warifu/warifu/cmd/warifu/internal/system"
	"github.com/warifu/warifu/storage/pebble"
)

// ExplainCopy adds the next step and an exit code to pebble.ErrCopied. It returns other errors unchanged.
func ExplainCopy(dir string, err error) error {
	if !errors.Is(err, pebble.ErrCopied) {
		return err
	}
	var age string
	if last, err := pebble.StoredTime(dir); err == nil { // otherwise 'store adopt' reports the damage
		age = " (its last write was at " + last.Std().UTC().Format(time.RFC3339) + ")"
	}
	return exit.With(exit.Precondition, fmt.Errorf(
		"%w%s; run 'warifu store adopt --data %s --reason REASON' with --current if no server has used the original since the copy began, "+
			"and otherwise with --outdated", err, age, output.ShellWord(system.Absolute(dir))))
}
