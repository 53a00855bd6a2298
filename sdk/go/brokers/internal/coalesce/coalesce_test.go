package coalesce

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
)

var errOdd = errors.New("odd")

// Two requests stay open while items 2-8 arrive. The caller of item 4 gives up meanwhile.
func TestWaitingItemsShareRequestsAndKeepTheirOwnErrors(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		requests, answer := make(chan []int, 10), make(chan struct{})
		q := &Queue[int]{ItemsMax: 4, RequestsMax: 2, Send: func(_ context.Context, items []int) []error {
			requests <- items
			<-answer
			errs := make([]error, len(items))
			for i, item := range items {
				if item%2 == 1 {
					errs[i] = errOdd
				}
			}
			return errs
		}}
		abandoned, giveUp := context.WithCancel(t.Context())
		do := func(item int) {
			go func() {
				ctx, want := t.Context(), []error{nil, errOdd}[item%2]
				if item == 4 {
					ctx, want = abandoned, context.Canceled
				}
				if err := q.Do(ctx, item); !errors.Is(err, want) {
					t.Errorf("item %d: error = %v, want %v", item, err, want)
				}
			}()
			synctest.Wait()
		}
		for item := range 9 {
			do(item)
		}
		giveUp()
		for range 4 {
			answer <- struct{}{}
			synctest.Wait()
		}
		close(answer)
		do(9) // the queue is idle again
		close(requests)
		var got [][]int
		for items := range requests {
			got = append(got, items)
		}
		if want := "[[0] [1] [2 3 5 6] [7 8] [9]]"; fmt.Sprint(got) != want {
			t.Errorf("requests = %v, want %s", got, want)
		}
	})
}
