package amqp10

import (
	"testing"

	"github.com/Azure/go-amqp"
)

// The default digest covers the body, so other bytes would make a redelivery after an upgrade a mismatch.
func TestTypedBodyWithInvalidUTF8KeepsItsReleasedBytes(t *testing.T) {
	t.Parallel()
	for want, value := range map[string]any{
		`{"note":"<\ufffd"}`:         map[string]any{"note": "<\xff"},
		`[[1,"\ufffd"],[2,"plain"]]`: map[any]any{1: "\xff", 2: "plain"},
	} {
		if got, _ := bodies(&amqp.Message{Value: value}); string(got) != want {
			t.Errorf("body = %s, want %s", got, want)
		}
	}
}
