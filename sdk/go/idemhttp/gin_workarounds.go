package idemhttp

import (
	"maps"
	"net/http"
)

// This file supports [Middleware.Wrap] when a generic net/http-to-Gin adapter mounts it. The
// middleware records the handler's response in a ResponseWriter called the capture. With such an
// adapter, some Gin calls, including AbortWithStatus, bypass the capture and reach Gin's own
// writer. The idemgin module intercepts every call, so it does not need this code.

// ginWriter has the gin.ResponseWriter methods that show what bypassed the capture.
type ginWriter interface {
	WriteHeaderNow()
	Status() int
	Size() int
	Written() bool
}

// setGinStatus follows Gin's rule that the last status before the body wins. It also sets the
// status and headers on Gin's writer, in case the handler flushes that writer directly. Gin sends
// nothing at this point.
func (c *capture) setGinStatus(status int) {
	if status < http.StatusOK || c.mu.closed || c.mu.size > 0 || c.gin.Written() {
		return
	}
	c.mu.status = status
	replaceHeader(c.w.Header(), c.mu.header)
	c.addHeaders(c.w.Header(), status)
	c.w.WriteHeader(status)
}

// streamIfGinCommitted stops holding back the response once Gin's writer has sent the headers.
func (c *capture) streamIfGinCommitted() {
	if c.gin == nil || c.mu.streaming || !c.gin.Written() {
		return
	}
	c.mu.status, c.mu.streaming = c.gin.Status(), true
	if len(c.mu.body) > 0 {
		c.forward(c.mu.body)
	}
}

// closeGin captures any status and headers that the handler set directly on Gin's writer.
func (c *capture) closeGin() {
	if c.gin == nil {
		return
	}
	if c.mu.status == 0 {
		maps.Copy(c.mu.header, changedHeaders(c.outerHeader, c.w.Header()))
		if c.gin.Status() != http.StatusOK {
			c.mu.status = c.gin.Status()
		}
	}
	c.streamIfGinCommitted()
	if !c.mu.streaming {
		replaceHeader(c.w.Header(), c.outerHeader)
	} else if int64(c.gin.Size()) > c.mu.size {
		c.mu.tooLarge, c.mu.body = true, nil // some bytes bypassed the capture; store no body rather than part of one
	}
}
