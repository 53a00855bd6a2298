package interceptor

// Contended tells the limiter to ignore this call's duration and error. Waiting
// for a locked row says nothing about the store's capacity, and must not lower
// the limit that all tenants share.
func (c *Call) Contended() { c.slot.usedStore = false }
