package e2e

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"
)

// provideCurl puts the test binary into PATH as curl, because make test must not need the real one.
func (f *workDir) provideCurl() {
	f.t.Helper()
	self, err := os.Executable()
	if err != nil {
		f.t.Fatal(err)
	}
	dir := f.t.TempDir()
	if err := os.Symlink(self, filepath.Join(dir, "curl")); err != nil {
		f.t.Fatal(err)
	}
	f.setenv("PATH=" + dir + string(filepath.ListSeparator) + os.Getenv("PATH"))
}

// curl supports only the options that the README uses.
func curl(args []string) error {
	flags := pflag.NewFlagSet("curl", pflag.ContinueOnError)
	flags.BoolP("silent", "s", false, "")
	flags.BoolP("show-error", "S", false, "")
	headers := flags.StringArrayP("header", "H", nil, "")
	data := flags.StringP("data", "d", "", "")
	suffix := flags.StringP("write-out", "w", "", "")
	if err := flags.Parse(args); err != nil {
		return err
	}
	req, err := http.NewRequest(http.MethodPost, flags.Arg(0), strings.NewReader(*data))
	if err != nil {
		return err
	}
	for _, header := range *headers {
		name, value, _ := strings.Cut(header, ": ")
		req.Header.Add(name, value)
	}
	res, err := (&http.Client{Timeout: commandTimeout}).Do(req)
	if err != nil {
		return err
	}
	defer res.Body.Close() //nolint:errcheck // it has been read by then
	if _, err := io.Copy(os.Stdout, res.Body); err != nil {
		return err
	}
	_, err = fmt.Fprint(os.Stdout, strings.ReplaceAll(*suffix, `\n`, "\n"))
	return err
}
