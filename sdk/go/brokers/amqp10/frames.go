package amqp10

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
)

// The AMQP library closes a link when it cannot decode a message, and gives no access to the message's
// bytes. The broker would redeliver it without end, so the adapter corrects it below the library.

const (
	frameHeaderBytes = 8
	frameBytesMax    = 1 << 27

	attachCode   = 0x12
	transferCode = 0x14
	// Positions of the performatives' fields.
	attachHandle, transferHandle, transferMore, transferAborted = 1, 0, 5, 9
)

// transcodingConn passes each received message through [decodable].
type transcodingConn struct {
	net.Conn
	frames  *bufio.Reader
	started bool
	frame   bytes.Buffer      // what the library has yet to read of the current frame
	partial map[linkID][]byte // the payloads of unfinished transfers
}

type linkID struct {
	channel uint16
	handle  uint32
}

func (c *transcodingConn) Read(p []byte) (int, error) {
	if c.frame.Len() == 0 {
		if err := c.readFrame(); err != nil {
			c.frame.Reset()
			return 0, err
		}
	}
	return c.frame.Read(p)
}

func (c *transcodingConn) readFrame() error {
	header, err := c.frames.Peek(frameHeaderBytes)
	if err != nil {
		return err
	}
	size, body := binary.BigEndian.Uint32(header), 4*uint32(header[4])
	if !c.started || string(header[:4]) == "AMQP" { // a protocol header, which the library checks
		c.started, size, body = true, frameHeaderBytes, frameHeaderBytes
	}
	if body < frameHeaderBytes || body > size || size > frameBytesMax {
		return fmt.Errorf("invalid AMQP frame header %x", header)
	}
	c.frame.Reset()
	c.frame.Grow(int(size))
	frame := c.frame.AvailableBuffer()[:size]
	if _, err := io.ReadFull(c.frames, frame); err != nil {
		return err
	}
	c.frame.Write(frame)
	c.transcode(int(body))
	return nil
}

// transcode moves a message's whole payload to its last frame. It keeps the other frames, because the
// session's flow control counts them.
func (c *transcodingConn) transcode(body int) {
	frame := c.frame.Bytes()
	code, fields, payload := splitPerformative(frame[body:])
	link := linkID{channel: binary.BigEndian.Uint16(frame[6:])}
	if code == attachCode { // it may reuse the handle of a link that ended within a transfer
		link.handle = fields[attachHandle].uint()
		delete(c.partial, link)
	}
	if code != transferCode {
		return
	}
	link.handle = fields[transferHandle].uint()
	c.frame.Truncate(len(frame) - len(payload))
	if earlier, ok := c.partial[link]; ok {
		payload = append(earlier, payload...)
		delete(c.partial, link)
	} else if fields[transferMore].isTrue() {
		payload = bytes.Clone(payload)
	}
	switch {
	case fields[transferAborted].isTrue():
	case fields[transferMore].isTrue():
		c.partial[link] = payload
	default:
		c.frame.Write(decodable(payload))
	}
	binary.BigEndian.PutUint32(c.frame.Bytes(), uint32(c.frame.Len())) //nolint:gosec // brokers limit a message to far less
}

// splitPerformative returns a code of 0 for an empty or malformed body, which is left to the library.
func splitPerformative(body []byte) (code uint32, fields [transferAborted + 1]value, payload []byte) {
	performative, payload, ok := cutValue(body, 0)
	if !ok || len(performative.descriptors) == 0 {
		return 0, fields, nil
	}
	_, items := performative.items()
	for i := 0; i < len(fields) && ok && len(items) > 0; i++ {
		fields[i], items, ok = cutValue(items, 0)
	}
	descriptor, _, _ := cutValue(performative.descriptors[1:], 0)
	return descriptor.uint(), fields, payload
}
