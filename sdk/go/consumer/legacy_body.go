package consumer

import "reflect"

// readLegacyBody keeps the results of Config.ID and Config.Digests for a message that has a
// LegacyBody, because stored records have them. A function that derives nothing from that text gets
// Body instead: it fails, or returns what it would for an empty body.
func readLegacyBody[T any](read func(*Message) (T, error)) func(*Message) (T, error) {
	if read == nil {
		return nil
	}
	withBody := func(m Message, body []byte) (_ T, err error) {
		defer recoverTo(&err)
		m.Body, m.LegacyBody = body, nil
		return read(&m)
	}
	return func(m *Message) (T, error) {
		if m.LegacyBody == nil {
			return read(m)
		}
		legacy, err := withBody(*m, m.LegacyBody)
		if isUnavailable(err) {
			return legacy, err
		}
		if err != nil {
			return withBody(*m, m.Body)
		}
		switch empty, err := withBody(*m, nil); {
		case isUnavailable(err): // take no guess: the ID must be the same on every delivery
			return empty, err
		case err == nil && reflect.DeepEqual(empty, legacy):
			return withBody(*m, m.Body)
		}
		return legacy, nil
	}
}
