package consumer

import "reflect"

// readLegacyBody keeps the results of Config.ID and Config.Digests for a message that has a
// LegacyBody, because stored records have them.
func readLegacyBody[T any](read func(*Message) (T, error)) func(*Message) (T, error) {
	if read == nil {
		return nil
	}
	return func(m *Message) (T, error) {
		if m.LegacyBody == nil {
			return read(m)
		}
		return readEitherBody(read, m)
	}
}

// readEitherBody passes Body to a function that derives nothing from LegacyBody: it fails, or returns
// what it would for an empty body. It is separate, because its large frame would make every job's stack grow.
func readEitherBody[T any](read func(*Message) (T, error), m *Message) (T, error) {
	withBody := func(body []byte) (_ T, err error) {
		defer recoverTo(&err)
		changed := *m
		changed.Body, changed.LegacyBody = body, nil
		return read(&changed)
	}
	legacy, err := withBody(m.LegacyBody)
	if isUnavailable(err) {
		return legacy, err
	}
	if err != nil {
		return withBody(m.Body)
	}
	switch empty, err := withBody(nil); {
	case isUnavailable(err): // take no guess: the ID must be the same on every delivery
		return empty, err
	case err == nil && reflect.DeepEqual(empty, legacy):
		return withBody(m.Body)
	}
	return legacy, nil
}
