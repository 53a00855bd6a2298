package warifutest_test

import (
	"fmt"
	"os"
	"slices"
	"testing"
)

// example stands in for the *testing.T that an example function does not have.
type example struct {
	testing.TB

	cleanup []func()
}

func newExample() *example { return &example{} }

func (e *example) end() {
	for _, f := range slices.Backward(e.cleanup) {
		f()
	}
}

func (e *example) Helper()          {}
func (e *example) Cleanup(f func()) { e.cleanup = append(e.cleanup, f) }

func (e *example) TempDir() string {
	dir, err := os.MkdirTemp("", "warifutest")
	if err != nil {
		e.Fatalf("%v", err)
	}
	e.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

func (e *example) Errorf(format string, args ...any) { fmt.Printf(format+"\n", args...) }
func (e *example) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
