package bloom

import (
	"os"
	"testing"

	"github.com/warifu/warifu/storage/storagetest"
)

// An ordinary run uses fewer random histories, because each runs on six stores.
func TestMain(m *testing.M) {
	storagetest.SetChecks(storagetest.Share(25))
	os.Exit(m.Run())
}
