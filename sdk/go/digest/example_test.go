package digest_test

import (
	"errors"
	"fmt"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
)

// Create a scheme once, and exclude the fields that change between deliveries.
func ExampleNew() {
	orders, err := digest.New(digest.Config{Schema: "order", Version: 2, Exclude: []string{"/sent_at"}})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, body := range []string{
		`{"snacks": 7, "sent_at": "12:00"}`,
		`{"sent_at": "12:05", "snacks": 7.0}`, // a redelivery
		`{"snacks": 8, "sent_at": "12:00"}`,   // a different order
	} {
		d, err := orders.JSON([]byte(body))
		if err != nil {
			fmt.Println(err)
			return
		}
		order := warifu.Event{Consumer: "inventory", ID: "order-1042", Digests: []warifu.Digest{d}}
		fmt.Printf("%s %x…\n", order.Digests[0].Scheme, d.Value[:4])
	}
	// Output:
	// jcs-sha256/order.v2 d43bb006…
	// jcs-sha256/order.v2 d43bb006…
	// jcs-sha256/order.v2 08f62621…
}

// An integer that a float64 cannot represent exactly is rejected.
func ExampleError() {
	_, err := digest.JSON("payment", 1, []byte(`{"payment": {"amount": 9007199254740993.0}}`))
	if refused, ok := errors.AsType[*digest.Error](err); ok {
		fmt.Println(refused.Kind, refused.Pointer)
	}
	// Output: INTEGER /payment/amount
}

// Send both digests while migrating to a new scheme.
func ExampleSet() {
	v1, _ := digest.New(digest.Config{Schema: "order", Version: 1})
	v2, _ := digest.New(digest.Config{Schema: "order", Version: 2, Exclude: []string{"/sent_at"}})
	both, err := digest.NewSet(v1, v2)
	if err != nil {
		fmt.Println(err)
		return
	}
	ds, err := both.JSON([]byte(`{"snacks": 7, "sent_at": "12:00"}`))
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(ds[0].Scheme, ds[1].Scheme)
	// Output: jcs-sha256/order.v1 jcs-sha256/order.v2
}

// Different lists of parts give different keys.
func ExampleKey() {
	fmt.Println(digest.Key("ab", "c"), digest.Key("a", "bc"))
	// Output: 2:ab1:c 1:a2:bc
}
