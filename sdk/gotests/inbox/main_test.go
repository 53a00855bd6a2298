package inbox_test

import (
	"context"
	"os"
	"testing"

	"github.com/warifu/warifu/storage/sqlstore/testdb"
)

func TestMain(m *testing.M) {
	if task := os.Getenv(childTask); task != "" {
		os.Exit(child(context.Background(), task, os.Stdout))
	}
	os.Exit(testdb.Run(m))
}
