package system

import (
	"runtime"
	"runtime/debug"

	"github.com/warifu/warifu/sdk/go/shared/version"
)

// Build identifies the running binary.
type Build struct {
	Version         string `json:"version"`
	Commit          string `json:"commit,omitempty"`
	Go              string `json:"go"`
	Platform        string `json:"platform"`
	ProtocolVersion int    `json:"protocolVersion"`
}

// ProtocolVersion is the version of the claim protocol that this binary speaks.
const ProtocolVersion = 1

// Build describes the running binary.
func (s *System) Build() Build {
	v := Build{
		Version: version.Binary(s.Version), Go: runtime.Version(),
		Platform: runtime.GOOS + "/" + runtime.GOARCH, ProtocolVersion: ProtocolVersion,
	}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	for _, s := range info.Settings {
		if s.Key == "vcs.revision" {
			v.Commit = s.Value
		}
	}
	return v
}
