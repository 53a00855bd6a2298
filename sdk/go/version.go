package warifu

import "github.com/warifu/warifu/sdk/go/shared/version"

// Version is the SDK's semantic version, without a leading "v". The server and both SDKs of one
// release have the same version.
const Version = version.Number
