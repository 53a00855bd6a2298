package conformance

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goamqp "github.com/Azure/go-amqp"

	"github.com/warifu/warifu/sdk/go/brokers/amqp10"
)

// This file emulates two behaviours that Microsoft documents for Azure Service Bus, on as little of
// AMQP 1.0 as the adapter uses. Every queue accepts and drops a message-id that it has seen. A
// delivered message returns to its queue unless the receiver settles it or renews its lock in time.

// busLock is the shortest lock that Service Bus allows.
const busLock = 5 * time.Second

// The descriptors of AMQP's frames and sections.
const (
	amqpOpen, amqpBegin, amqpAttach, amqpFlow, amqpTransfer = 0x10, 0x11, 0x12, 0x13, 0x14
	amqpDisposition, amqpDetach, amqpEnd, amqpClose         = 0x15, 0x16, 0x17, 0x18
	amqpAccepted, amqpSource, amqpTarget, amqpValue         = 0x24, 0x28, 0x29, 0x77
	saslMechanisms, saslInit, saslOutcome                   = 0x40, 0x41, 0x44
)

var bus = struct {
	sync.Mutex
	queues map[string][]*busMessage
	seen   map[string]bool
	links  map[busHandle]*busLink
}{queues: map[string][]*busMessage{}, seen: map[string]bool{}, links: map[busHandle]*busLink{}}

type busMessage struct {
	*goamqp.Message
	token      goamqp.UUID
	until      time.Time
	holder     *busLink
	deliveryID uint32
	deliveries uint32
}

type busChannel struct {
	conn   net.Conn
	number uint16
}

type busHandle struct {
	busChannel
	handle uint32
}

type busLink struct {
	busHandle
	address, replyTo string
	sent, limit      uint32
	nextID           *uint32 // the session's next delivery ID
}

var serviceBusServer = sharedServer("servicebus", func(_, port string) (*server, error) {
	listener, err := net.Listen("tcp", "127.0.0.1:"+port)
	if err != nil {
		return nil, err
	}
	var serving sync.WaitGroup
	stopped := make(chan struct{})
	serving.Go(func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			serving.Go(func() { serveBus(conn) })
		}
	})
	serving.Go(func() {
		for {
			select {
			case <-time.After(10 * time.Millisecond):
				deliverBus()
			case <-stopped:
				return
			}
		}
	})
	return &server{"amqp://127.0.0.1:" + port, func() error { return nil }, func() { _ = listener.Close(); close(stopped); serving.Wait() }}, nil
})

func createServiceBus(t testing.TB, q *queue) {
	t.Helper()
	count := func(name string) func() int {
		return func() int {
			bus.Lock()
			defer bus.Unlock()
			return len(bus.queues[name])
		}
	}
	p := amqp10.NewPublisher(amqp10URL(q.URL))
	t.Cleanup(p.Close)
	q.dead.Name = q.name + ".dead"
	q.publisher, q.backlog, q.deadLetters = p, count(q.name), count(q.dead.Name)
}

func serveBus(conn net.Conn) {
	defer func() {
		bus.Lock()
		defer bus.Unlock()
		maps.DeleteFunc(bus.links, func(h busHandle, _ *busLink) bool { return h.conn == conn })
		_ = conn.Close()
	}()
	sessions := map[uint16]*uint32{}
	for header := make([]byte, 8); ; {
		if _, err := io.ReadFull(conn, header); err != nil {
			return
		}
		channel := busChannel{conn, binary.BigEndian.Uint16(header[6:])}
		if string(header[:4]) == "AMQP" {
			if _, _ = conn.Write(header); header[4] == 3 {
				busChannel{conn: conn}.send(saslMechanisms, nil, goamqp.Symbol("PLAIN"))
			}
			continue
		}
		body := make([]byte, binary.BigEndian.Uint32(header)-8)
		if _, err := io.ReadFull(conn, body); err != nil {
			return
		}
		if len(body) > 0 { // not a heartbeat
			channel.handle(body, sessions)
		}
	}
}

// handle responds to one frame. Fields are accessed and sent by their position in the AMQP 1.0 specification.
func (c busChannel) handle(body []byte, sessions map[uint16]*uint32) {
	bus.Lock()
	defer bus.Unlock()
	fields, payload := decodeFrame(body)
	number := func(i int) uint32 { n, _ := fields[i].(uint32); return n }
	const window = uint32(1 << 20)
	switch body[2] {
	case saslInit:
		c.send(saslOutcome, nil, uint8(0))
	case amqpOpen:
		c.send(amqpOpen, nil, "emulator")
	case amqpBegin:
		sessions[c.number] = new(uint32)
		c.send(amqpBegin, nil, c.number, uint32(0), window, window)
	case amqpAttach:
		source, target, receives := terminus(fields[5]), terminus(fields[6]), fields[2] == true
		link := &busLink{busHandle: busHandle{c, number(1)}, address: target, nextID: sessions[c.number]}
		bus.links[link.busHandle] = link
		c.send(amqpAttach, nil, fields[0], link.handle, !receives, fields[3], fields[4], composite(amqpSource, source), composite(amqpTarget, target), nil, nil, uint32(0))
		if receives {
			link.address, link.replyTo = source, target
		} else {
			c.send(amqpFlow, nil, uint32(0), window, uint32(0), window, link.handle, uint32(0), window)
		}
	case amqpFlow:
		if link := bus.links[busHandle{c, number(4)}]; link != nil && fields[4] != nil {
			if link.limit = number(5) + number(6); fields[8] == true { // drain
				link.sent = link.limit
				c.send(amqpFlow, nil, uint32(0), window, *link.nextID, window, link.handle, link.sent, uint32(0), nil, true)
			}
		}
	case amqpTransfer:
		bus.links[busHandle{c, number(0)}].receive(payload)
		c.send(amqpDisposition, nil, true, number(1), nil, true, composite(amqpAccepted))
	case amqpDisposition:
		for name, queue := range bus.queues {
			bus.queues[name] = slices.DeleteFunc(queue, func(m *busMessage) bool {
				return m.locked() && m.holder.busChannel == c && m.deliveryID == number(1)
			})
		}
	case amqpDetach:
		delete(bus.links, busHandle{c, number(0)})
		c.send(amqpDetach, nil, number(0), true)
	case amqpEnd, amqpClose:
		maps.DeleteFunc(bus.links, func(h busHandle, _ *busLink) bool { return h.busChannel == c })
		c.send(body[2], nil)
	}
}

func (m *busMessage) locked() bool { return time.Now().Before(m.until) }

func (l *busLink) receive(payload []byte) {
	m := &goamqp.Message{}
	if err := m.UnmarshalBinary(payload); err != nil {
		panic(err)
	}
	if queue, ok := strings.CutSuffix(l.address, "/$management"); ok {
		renewBusLock(queue, m)
	} else if id := fmt.Sprint(l.address, " ", m.Properties.MessageID); !bus.seen[id] {
		bus.seen[id], bus.queues[l.address] = true, append(bus.queues[l.address], &busMessage{Message: m})
	}
}

// renewBusLock responds with 200, or with 410 if the message is no longer locked.
func renewBusLock(queue string, request *goamqp.Message) {
	status := int32(410)
	body, _ := request.Value.(map[string]any)
	tokens, _ := body["lock-tokens"].([]goamqp.UUID)
	for _, m := range bus.queues[queue] {
		if request.ApplicationProperties["operation"] == "com.microsoft:renew-lock" && m.locked() && slices.Contains(tokens, m.token) {
			m.until, status = time.Now().Add(busLock), 200
		}
	}
	for _, link := range bus.links {
		if link.replyTo == *request.Properties.ReplyTo {
			link.transfer([]byte{0}, &goamqp.Message{
				Properties:            &goamqp.MessageProperties{CorrelationID: request.Properties.MessageID},
				ApplicationProperties: map[string]any{"statusCode": status}, Value: goamqp.Null{},
			})
		}
	}
}

// deliverBus locks each unlocked message and sends it to a receiver that has credit.
func deliverBus() {
	bus.Lock()
	defer bus.Unlock()
	for _, link := range bus.links {
		for _, m := range bus.queues[link.address] {
			if m.locked() || link.sent >= link.limit {
				continue
			}
			_, _ = rand.Read(m.token[:])
			m.until, m.holder, m.deliveryID = time.Now().Add(busLock), link, *link.nextID
			m.Header = &goamqp.MessageHeader{DeliveryCount: m.deliveries}
			m.deliveries++
			if m.Annotations == nil {
				m.Annotations = goamqp.Annotations{}
			}
			m.Annotations["x-opt-locked-until"] = m.until
			t := m.token // the tag has the byte order of a .NET GUID
			link.transfer(append([]byte{t[3], t[2], t[1], t[0], t[5], t[4], t[7], t[6]}, t[8:]...), m.Message)
		}
	}
}

func (l *busLink) transfer(tag []byte, m *goamqp.Message) {
	payload, err := m.MarshalBinary()
	if err != nil {
		panic(err)
	}
	l.send(amqpTransfer, payload, l.handle, *l.nextID, tag, uint32(0))
	*l.nextID++
	l.sent++
}

func (c busChannel) send(descriptor byte, payload []byte, fields ...any) {
	body := append(composite(descriptor, fields...), payload...)
	frame := append(binary.BigEndian.AppendUint32(nil, uint32(8+len(body))), 2, descriptor/saslMechanisms)
	_, _ = c.conn.Write(append(binary.BigEndian.AppendUint16(frame, c.number), body...)) // serveBus notices a closed connection
}

// The library's codec is internal, so these functions pass values through a message's body.

type encoded []byte

func composite(descriptor byte, fields ...any) encoded {
	list := binary.BigEndian.AppendUint32(nil, uint32(len(fields)))
	for _, field := range fields {
		if raw, ok := field.(encoded); ok {
			list = append(list, raw...)
			continue
		}
		if field == nil {
			field = goamqp.Null{}
		}
		section, err := (&goamqp.Message{Value: field}).MarshalBinary()
		if err != nil {
			panic(err)
		}
		list = append(list, section[3:]...)
	}
	return append(binary.BigEndian.AppendUint32([]byte{0, 0x53, descriptor, 0xd0}, uint32(len(list))), list...)
}

// decodeFrame returns at least ten fields. The client writes a list as empty or with a 32-bit size.
func decodeFrame(body []byte) (fields []any, payload []byte) {
	end := 4
	if body[3] == 0xd0 {
		end = 8 + int(binary.BigEndian.Uint32(body[4:]))
	}
	section := append([]byte{0, 0x53, amqpValue}, body[3:end]...)
	if body[2] == amqpAttach { // the library decodes a terminus only under a descriptor that it does not know
		for _, descriptor := range []byte{amqpSource, amqpTarget} {
			section = bytes.Replace(section, []byte{0, 0x53, descriptor}, []byte{0, 0x53, 0xff}, 1)
		}
	}
	var m goamqp.Message
	if err := m.UnmarshalBinary(section); err != nil {
		panic(errors.Join(fmt.Errorf("frame %x", body), err))
	}
	fields, _ = m.Value.([]any)
	return append(fields, make([]any, 10)...), body[end:]
}

func terminus(described any) (address string) {
	if described != nil {
		if fields, _ := reflect.ValueOf(described).FieldByName("Value").Interface().([]any); len(fields) > 0 {
			address, _ = fields[0].(string)
		}
	}
	return address
}
