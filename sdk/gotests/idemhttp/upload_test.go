package idemhttp_test

import (
	"errors"
	"io/fs"
	"mime/multipart"
	"net/http"
	"testing"

	"github.com/warifu/warifu/sdk/go/idemhttp"
)

func TestUploadedFilesAreDeleted(t *testing.T) {
	t.Parallel()
	m, _ := newMiddlewareAndServer(t, func(c *idemhttp.Config) { c.Optional = true })
	const form = "--b\r\nContent-Disposition: form-data; name=f; filename=f\r\n\r\ncontent\r\n--b--\r\n"
	for name, change := range map[string]requestEdit{"keyed": withKey("k1"), "keyless": func(r *http.Request) { r.Header.Del(headerKey) }} {
		var file *multipart.FileHeader
		post(m.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if err := r.ParseMultipartForm(1); err != nil { // larger files go to disk
				t.Fatal(err)
			}
			file = r.MultipartForm.File["f"][0]
		})), "/orders", form, change, withHeader("Content-Type", "multipart/form-data; boundary=b"))
		if _, err := file.Open(); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: the temporary file remains: %v", name, err)
		}
	}
}
