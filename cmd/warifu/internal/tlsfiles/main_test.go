package tlsfiles

import (
	"os"
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/clitest"
)

func TestMain(m *testing.M) { os.Exit(clitest.Main(m)) }
