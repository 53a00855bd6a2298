package console

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"
)

func TestThreeTabsCanSignOnAtOnce(t *testing.T) {
	t.Parallel()
	e := emulate(t, entraSpec())
	jar := map[string]*http.Cookie{}
	browse := func(path string) *http.Response {
		resp := e.do(http.MethodGet, path, "", func(q *http.Request) {
			for _, c := range jar {
				q.AddCookie(c)
			}
			if size := len(q.Header.Get("Cookie")); size > 8000 {
				t.Errorf("the cookies have %d bytes, more than a proxy accepts", size)
			}
		}).Result()
		for _, c := range resp.Cookies() {
			jar[c.Name] = c
		}
		return resp
	}
	var tabs []url.Values
	for range 4 {
		e.now = e.now.Add(time.Second)
		to, err := browse("/console/oidc/start?next=" + strings.Repeat("p", deepLinkBytesMax)).Location()
		if err != nil {
			t.Fatal(err)
		}
		tabs = append(tabs, to.Query())
	}
	for i, want := range []int{http.StatusForbidden, http.StatusFound, http.StatusFound, http.StatusFound} {
		e.request = tabs[i]
		if got := browse("/console/oidc/callback?code=good&state=" + tabs[i].Get("state")).StatusCode; got != want {
			t.Errorf("tab %d: status %d, want %d", i+1, got, want)
		}
	}
}
