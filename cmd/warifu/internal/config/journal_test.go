package config

import (
	"testing"

	"github.com/warifu/warifu/cmd/warifu/internal/system"
)

func TestServerOnADatabaseHasAJournalInEveryEnvironment(t *testing.T) {
	t.Parallel()
	home := t.TempDir()
	c := &Config{Data: "warifu-data", target: Target{URL: "postgres://db/warifu"}}
	for _, test := range []struct {
		env  []string
		want string
	}{
		{[]string{"STATE_DIRECTORY=/var/lib/warifu:/var/lib/other", "XDG_STATE_HOME=/state", "HOME=" + home}, "/var/lib/warifu/journals"},
		{[]string{"XDG_STATE_HOME=/state", "HOME=" + home}, "/state/warifu/journals"},
		{[]string{"XDG_STATE_HOME=relative", "HOME=" + home}, home + "/.local/state/warifu/journals"},
		{[]string{"HOME=" + home + "/missing"}, "warifu-data/journals"},
		{[]string{"HOME=/"}, "warifu-data/journals"},
		{nil, "warifu-data/journals"},
	} {
		if got := c.JournalDir(&system.System{Environ: test.env}); got != test.want {
			t.Errorf("with %v, the journal is in %q, want %q", test.env, got, test.want)
		}
	}
}
