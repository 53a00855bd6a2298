package conformance

import (
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"net/url"
	"strings"
	"sync"
	"testing"

	goamqp "github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/consumer"
	"github.com/warifu/warifu/sdk/go/shared/poll"
)

// splicer sends values that the AMQP library cannot encode, in place of binaries of the same length.
type splicer struct {
	net.Conn
	values sync.Map
}

// value returns a placeholder binary, which Write replaces with the given hex encoding.
func (s *splicer) value(t *testing.T, encoding string) []byte {
	t.Helper()
	encoded := must(hex.DecodeString(strings.ReplaceAll(encoding, " ", "")))(t)
	placeholder := bytes.Repeat([]byte{'Z'}, len(encoded)-2)
	s.values.Store(string(append([]byte{0xa0, byte(len(placeholder))}, placeholder...)), encoded)
	return placeholder
}

func (s *splicer) Write(frame []byte) (int, error) {
	for placeholder, encoded := range s.values.Range {
		frame = bytes.ReplaceAll(frame, []byte(placeholder.(string)), encoded.([]byte))
	}
	return s.Conn.Write(frame)
}

// Such a value must not break the connection. A message that is nested too deeply to convert is
// dead-lettered with its original bytes.
func TestAMQP10TypesUnknownToTheLibraryReachTheHandler(t *testing.T) {
	const (
		char      = "73 000020ac"         // the character €
		decimal64 = "84 31800000000004e2" // 12.50
		binaryKey = "c1 05 02 a001ff 41"  // a map from the binary 0xff to true
	)
	// Wrap that map in 70 nested lists.
	tooDeep := binaryKey
	for range 70 {
		tooDeep = fmt.Sprintf("c0 %02x 01 %s", len(strings.ReplaceAll(tooDeep, " ", ""))/2+1, tooDeep)
	}
	forEachTarget(t, amqp10Targets, func(t *testing.T, g target) {
		q := newQueue(t, g, queueOptions{})
		s := &splicer{Conn: must(new(net.Dialer).DialContext(timeoutContext(t), "tcp", must(url.Parse(q.URL))(t).Host))(t)}
		conn := must(goamqp.NewConn(timeoutContext(t), s, &goamqp.ConnOptions{SASLType: goamqp.SASLTypePlain("guest", "guest")}))(t)
		t.Cleanup(func() { _ = conn.Close() })
		sender := must(must(conn.NewSession(timeoutContext(t), nil))(t).NewSender(timeoutContext(t), q.topic, nil))(t)
		long := strings.Repeat("x", 300_000) // several frames
		for id, m := range map[string]*goamqp.Message{
			"body":       {Value: map[string]any{"currency": s.value(t, char), "total": s.value(t, decimal64)}},
			"header":     {Value: "text", ApplicationProperties: map[string]any{"total": s.value(t, decimal64)}},
			"long":       {Value: []any{s.value(t, char), long}},
			"plain":      {Value: long},
			"key":        {Value: s.value(t, binaryKey)},
			"unreadable": {Value: s.value(t, tooDeep)},
		} {
			m.Properties = &goamqp.MessageProperties{MessageID: q.name + id}
			check(t, sender.Send(timeoutContext(t), m, nil))
		}
		// got has each message's body, with the long text abbreviated, followed by its "total" header.
		var mu sync.Mutex
		got := map[string]string{}
		c, stop := q.consume(t, consumer.Config{ID: consumer.MessageID()}, func(m *consumer.Message) error {
			mu.Lock()
			defer mu.Unlock()
			got[strings.TrimPrefix(m.ID, q.name)] += strings.Replace(string(m.Body), long, "long", 1) + m.Header("total")
			return nil
		})
		poll.Eventually(t, "the outcomes", func() bool {
			stats := c.Stats()
			return stats.Reconnects > 0 || stats.Received == 6 && stats.InFlight == 0
		})
		stop()
		want := map[string]string{"body": `{"currency":"€","total":"12.50"}`, "header": "text12.50", "long": `["€","long"]`, "plain": "long", "key": `[["/w==",true]]`}
		if !maps.Equal(got, want) || c.Stats().Reconnects > 0 {
			t.Fatalf("handled %.200s with stats %+v, want %v and no reconnects", fmt.Sprint(got), c.Stats(), want)
		}
		if result, err := c.Replay(context.Background(), consumer.ReplayOptions{}); err != nil || len(got) > len(want) {
			t.Errorf("Replay = %+v, %v; want no error and no handler run for the unreadable message", result, err)
		}
		dead := fetch(t, q.dead, 1)[0]
		original := must(hex.DecodeString(strings.ReplaceAll(binaryKey, " ", "")))(t)
		if dead.ID != q.name+"unreadable" || dead.Header(consumer.HeaderReason) != string(consumer.ReasonInvalid) || !bytes.HasSuffix(dead.Body, original) {
			t.Errorf("dead letter = %s, %v, %x; want the unreadable message with ReasonInvalid and its original bytes", dead.ID, dead.Headers, dead.Body)
		}
	})
}
