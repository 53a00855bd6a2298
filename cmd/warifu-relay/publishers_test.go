package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestKafkaUsesSnappyUnlessDisabledOrOnAzureEventHubs(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]kgo.CompressionCodec{
		"kafka://broker":                               kgo.SnappyCompression(),
		"kafka://broker?compression=none":              kgo.NoCompression(),
		"kafka+tls://shop.servicebus.windows.net:9093": kgo.NoCompression(),
	} {
		u, err := parseBrokerURL(address)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := kafkaCompression(u); got != want || err != nil || u.RawQuery != "" {
			t.Errorf("%s: codec %v, error %v; want %v and the parameter consumed", address, got, err, want)
		}
	}
}
