package bloom

import (
	"os"
	"testing"

	"github.com/warifu/warifu/storage/storagetest"
)

// TestMain has an ordinary run make fewer random histories: each is played on six
// stores.
func TestMain(m *testing.M) {
	storagetest.SetChecks(storagetest.Share(25))
	os.Exit(m.Run())
}
