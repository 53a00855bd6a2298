package idemhttp

import (
	"errors"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
)

// read finds out whose request it is, and which. What needs no body comes first:
// who is refused for it, or needs no key, has none taken into memory.
func (x *exchange) read() (*problem, error) {
	if x.m.c.Webhook != nil {
		return x.readWebhook()
	}
	inBody := x.m.c.Key.needsBody
	var key, principal string
	var p *problem
	var err error
	if !inBody {
		if key, p, err = x.key(); p != nil || key == "" {
			return p, err
		}
	}
	perhaps := inBody && x.m.c.Optional // whose it is matters only where there is a key
	if !perhaps {
		if principal, p = x.principal(); p != nil {
			return p, nil
		}
	}
	if x.body, p, err = readBody(x.w, x.r, x.m.c.RequestBytesMax); p != nil {
		if errors.Is(err, errBodyRead) && x.holds(x.eventID(principal, x.m.c.Path(x.r), key)) {
			return nil, nil // mounted twice, and the outer one has compared the body
		}
		x.log(p, err)
		return p, err
	}
	if inBody {
		if key, p, err = x.key(); p != nil || key == "" {
			return p, err
		}
	}
	if perhaps {
		if principal, p = x.principal(); p != nil {
			return p, nil
		}
	}
	return x.identify(principal, key)
}

// readWebhook verifies the signature before it looks at the ID.
func (x *exchange) readWebhook() (p *problem, err error) {
	if x.body, p, err = readBody(x.w, x.r, x.m.c.RequestBytesMax); p != nil {
		x.log(p, err)
		return p, err
	}
	sender, err := x.m.c.Webhook.sender(x.r, x.body)
	if err != nil {
		x.m.c.Logger.WarnContext(x.r.Context(), "idemhttp: webhook verification failed", "error", err)
		return &callerUnknown, nil
	}
	key, p, err := x.key()
	if p != nil {
		return p, err
	}
	return x.identify(sender, key)
}

// principal asks whose request it is, with a request whose body cannot be used up.
func (x *exchange) principal() (string, *problem) {
	r := x.r.WithContext(x.r.Context())
	r.Body = http.NoBody
	principal, err := x.m.c.Principal(r)
	if err != nil || principal == "" {
		x.m.c.Logger.WarnContext(r.Context(), "idemhttp: request has no principal", "error", err)
		return "", &callerUnknown
	}
	return principal, nil
}

// key is empty where the request has none and needs none.
func (x *exchange) key() (string, *problem, error) {
	key, err := x.m.c.Key.extract(x.r, x.body)
	switch {
	case err == nil:
		return key, nil, nil
	case x.m.c.Optional && errors.Is(err, ErrNoKey):
		return "", nil, nil
	}
	return "", keyProblem(err), err
}

func (x *exchange) eventID(principal, path, key string) string {
	if x.m.c.Stripe {
		return EventID(principal, "", "", key)
	}
	return EventID(principal, x.r.Method, path, key)
}

// identify makes the event of the key.
func (x *exchange) identify(principal, key string) (*problem, error) {
	m := x.m
	path := m.c.Path(x.r)
	content, err := m.c.Fingerprint.Content(x.r, x.body)
	if err != nil {
		return &bodyInvalid, err
	}
	x.event = warifu.Event{Consumer: m.c.Consumer, Digests: []warifu.Digest{requestDigest(m.c.Fingerprint.Scheme, x.r.Method, path, content)}}
	if m.forms {
		if form, ok := canonicalForm(x.r, x.body); ok {
			x.event.Digests = append(x.event.Digests, requestDigest(schemeForm, x.r.Method, path, form))
		}
	}
	x.event.ID = x.eventID(principal, path, key)
	if m.c.Time != nil {
		x.event.Time = m.c.Time(x.r, key)
	}
	return nil, nil
}
