package idemgrpc

import (
	"encoding/base64"
	"net/http"
	"strings"

	"google.golang.org/grpc/metadata"
)

const binarySuffix = "-bin"

// headerOf encodes binary values as they are on the wire, so that a connect-go server can replay them too.
func headerOf(md metadata.MD) http.Header {
	h := make(http.Header, len(md))
	for name, values := range md {
		for _, value := range values {
			if strings.HasSuffix(name, binarySuffix) {
				value = base64.RawStdEncoding.EncodeToString([]byte(value))
			}
			h.Add(name, value)
		}
	}
	return h
}

func metadataOf(h http.Header) metadata.MD {
	md := make(metadata.MD, len(h))
	for name, values := range h {
		for _, value := range values {
			if strings.HasSuffix(strings.ToLower(name), binarySuffix) {
				if decoded, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(value, "=")); err == nil {
					value = string(decoded)
				}
			}
			md.Append(name, value)
		}
	}
	return md
}
