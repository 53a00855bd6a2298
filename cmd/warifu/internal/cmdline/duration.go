package cmdline

import "github.com/warifu/warifu/api/input"

// ParseDuration is input.Duration.
var ParseDuration = input.Duration

// FormatDuration is input.FormatDuration.
var FormatDuration = input.FormatDuration
