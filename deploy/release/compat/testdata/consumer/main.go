// Consumer delivers one event twice to the server in WARIFU_URL and prints both results.
package main

import (
	"context"
	"fmt"
	"log"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
)

func main() {
	client, err := warifu.New("", warifu.WithTimeout(time.Minute))
	if err != nil {
		log.Fatal(err)
	}
	for _, body := range []string{"first", "second"} {
		result, err := client.Do(context.Background(), warifu.Event{Consumer: "orders", ID: "from-sdk"},
			func(context.Context, warifu.Grant) (warifu.Completion, error) {
				return warifu.Completion{Body: []byte(body)}, nil
			})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("replayed=%t body=%s\n", result.Replayed, result.Body)
	}
	if err := client.Close(); err != nil {
		log.Fatal(err)
	}
}
