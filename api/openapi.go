// Package api embeds the OpenAPI document.
package api

import _ "embed"

// OpenAPI is the OpenAPI 3.1 document, which `make gen` generates from warifu/v1.
//
//go:embed openapi.json
var OpenAPI []byte
