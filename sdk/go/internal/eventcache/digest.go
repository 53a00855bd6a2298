package eventcache

import "strings"

// Digest is a fingerprint of content under a named scheme.
type Digest struct {
	Scheme string
	Value  []byte
}

// digest is the cache's immutable copy of a Digest.
type digest struct{ scheme, value string }

// Agree reports whether two sets of digests describe the same content. Every scheme that they share
// must match. Two empty sets agree.
func Agree(a, b []Digest, acceptNoCommonScheme bool) bool {
	_, kept := copyKey(Key{}, a)
	return agree(kept, b, acceptNoCommonScheme)
}

func agree(kept []digest, given []Digest, acceptNoCommonScheme bool) bool {
	if len(kept) == 0 && len(given) == 0 {
		return true
	}
	common := false
	for i := range given {
		for j := range kept {
			if kept[j].scheme != given[i].Scheme {
				continue
			}
			if kept[j].value != string(given[i].Value) {
				return false
			}
			common = true
		}
	}
	return common || acceptNoCommonScheme
}

func textBytes(k Key, digests []Digest) int64 {
	n := len(k.Consumer) + len(k.EventID)
	for i := range digests {
		n += len(digests[i].Scheme) + len(digests[i].Value)
	}
	return int64(n)
}

// copyKey copies a key and its digests into one allocation, so that the cache does not keep the
// caller's possibly large buffers alive.
func copyKey(k Key, digests []Digest) (Key, []digest) {
	var b strings.Builder
	b.Grow(int(textBytes(k, digests)))
	b.WriteString(k.Consumer)
	b.WriteString(k.EventID)
	for i := range digests {
		b.WriteString(digests[i].Scheme)
		b.Write(digests[i].Value)
	}
	rest := b.String()
	cut := func(n int) (s string) {
		s, rest = rest[:n], rest[n:]
		return s
	}
	k = Key{cut(len(k.Consumer)), cut(len(k.EventID))}
	if len(digests) == 0 {
		return k, nil
	}
	kept := make([]digest, len(digests))
	for i := range digests {
		kept[i] = digest{cut(len(digests[i].Scheme)), cut(len(digests[i].Value))}
	}
	return k, kept
}
