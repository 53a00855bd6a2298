package adapter

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/warifu/warifu/sdk/go/consumer"
)

func recordPositions(positions *[]string) *Requeued {
	return &Requeued{Deliver: func(d consumer.Delivery) { *positions = append(*positions, d.Position) }}
}

// The broker puts returned messages at the end of the queue. Requeued restores their original order
// from their delivery counts.
func TestRequeuedRestoresTheOrderAfterAnyInterruptedTakeBacks(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 0))
		var queue []consumer.Delivery
		var want, got []string
		for range 1 + random.IntN(8) {
			// A worker takes some of the requeued messages, or all of them and some new ones.
			taken := random.IntN(len(queue) + 5)
			for len(queue) < taken {
				want = append(want, strconv.Itoa(len(queue)))
				queue = append(queue, consumer.Delivery{Position: strconv.Itoa(len(queue)), Count: 1})
			}
			for i := range taken {
				queue[i].Count++
			}
			queue = slices.Concat(queue[taken:], queue[:taken])
		}
		requeued := recordPositions(&got)
		for i := range queue {
			requeued.Add(&queue[i], "")
		}
		if requeued.Flush(); !slices.Equal(got, want) {
			t.Fatalf("seed %d: got the order %v, want %v", seed, got, want)
		}
	}
}

// The second argument of Add is RabbitMQ's count of earlier deliveries. Unlike Count, it includes
// those that timed out. Both redeliveries therefore count as third ones, and keep their order. A
// first delivery's value comes from another queue, and is ignored.
func TestRequeuedPrefersTheAcquiredCountOfARedelivery(t *testing.T) {
	var got []string
	requeued := recordPositions(&got)
	requeued.Add(&consumer.Delivery{Position: "timed out", Count: 2}, "2")
	requeued.Add(&consumer.Delivery{Position: "disconnected", Count: 3}, "2")
	requeued.Add(&consumer.Delivery{Position: "new", Count: 1}, "9")
	requeued.Flush()
	if want := []string{"timed out", "disconnected", "new"}; !slices.Equal(got, want) {
		t.Errorf("got the order %v, want %v", got, want)
	}
}

// Add normally holds a message until Flush. A crash meanwhile could use up its last delivery.
func TestRequeuedDoesNotHoldAMessageNearItsLimit(t *testing.T) {
	var got []string
	requeued := recordPositions(&got)
	requeued.Add(&consumer.Delivery{Position: "near", Count: 4, Limit: 5}, "")
	requeued.Add(&consumer.Delivery{Position: "far", Count: 3, Limit: 5}, "")
	if want := []string{"near"}; !slices.Equal(got, want) {
		t.Errorf("got %v before the flush, want %v", got, want)
	}
}

func TestTakeBackBudgetCoversTheWindowOfABatchHandler(t *testing.T) {
	t.Parallel()
	budget, large, taken := TakeBackBudget{Window: 20_000}, &consumer.Message{Body: make([]byte, 1<<20)}, 0
	for ; budget.Left(); taken++ {
		budget.Spend(large)
	}
	if want := 2*20_000 + 128; taken != want {
		t.Errorf("the budget allows %d messages of 1 MiB, want %d", taken, want)
	}
}
