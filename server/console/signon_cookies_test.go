package console

import (
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"time"
)

// Four tabs start a sign-on with the longest deep link. The oldest one's state is dropped.
func TestThreeTabsCanSignOnAtOnce(t *testing.T) {
	t.Parallel()
	e := newEmulator(t, entraSpec())
	jar := map[string]*http.Cookie{}
	browse := func(path string) *httptest.ResponseRecorder {
		w := e.do(http.MethodGet, path, "", func(q *http.Request) {
			for _, c := range jar {
				q.AddCookie(c)
			}
			if size := len(q.Header.Get("Cookie")); size > 8000 {
				t.Errorf("the cookies have %d bytes, more than a proxy accepts", size)
			}
		})
		for _, c := range w.Result().Cookies() {
			jar[c.Name] = c
		}
		return w
	}
	var tabs []url.Values
	for range 4 {
		e.now = e.now.Add(time.Second)
		to, err := url.Parse(browse("/console/oidc/start?next=" + strings.Repeat("p", deepLinkBytesMax)).Header().Get("Location"))
		if err != nil {
			t.Fatal(err)
		}
		tabs = append(tabs, to.Query())
	}
	for i, want := range []int{http.StatusForbidden, http.StatusFound, http.StatusFound, http.StatusFound} {
		e.request = tabs[i]
		if got := browse("/console/oidc/callback?code=good&state=" + tabs[i].Get("state")).Code; got != want {
			t.Errorf("tab %d: status %d, want %d", i+1, got, want)
		}
	}
}
