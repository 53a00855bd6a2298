//go:build !race

package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	warifuv1 "github.com/warifu/warifu/api/gen/warifu/v1"
	"github.com/warifu/warifu/sdk/go/warifutest"
)

const protocolPage = "docs/reference/protocol.md"

// The protocol page documents the API as pairs of HTTP requests and responses. The tests replay them.

// exchange is a request of the protocol page, and the response that follows it.
type exchange struct{ request, response codeBlock }

func protocolExchanges(t *testing.T) (all []exchange) {
	t.Helper()
	blocks := readBlocks(t, protocolPage)
	for i := 0; i < len(blocks); i++ {
		if blocks[i].language != "http" {
			continue
		}
		if !strings.HasPrefix(blocks[i].text, "POST ") || i+1 == len(blocks) || !strings.HasPrefix(blocks[i+1].text, "HTTP/") {
			t.Fatalf("%s: want a request, followed by its response", blocks[i].location())
		}
		all = append(all, exchange{blocks[i], blocks[i+1]})
		i++
	}
	return all
}

// httpMessage returns the second word of the block's first line, which is a path or a status, and its body.
func (b *codeBlock) httpMessage() (pathOrStatus, body string) {
	head, body, _ := strings.Cut(b.text, "\n\n")
	return strings.Fields(head)[1], body
}

// protocolServer is the server that the protocol page describes. Its clock moves only where the page
// calls for it, which makes times and durations exact.
type protocolServer struct {
	*warifutest.Server
	url string
	// fences maps the page's fencing tokens to the server's.
	fences map[string]string
}

func newProtocolServer(t *testing.T) *protocolServer {
	t.Helper()
	s := warifutest.NewServer(t, warifutest.WithStart(time.Date(2027, time.January, 5, 12, 0, 0, 0, time.UTC)))
	s.Consumer("billing", warifutest.Policy{})
	s.Consumer("payments", warifutest.Policy{Hold: true})
	s.Consumer("mails", warifutest.Policy{FailOpen: true})
	s.Consumer("reports", warifutest.Policy{ResultBytesMax: 16})
	return &protocolServer{Server: s, url: s.Listen(), fences: map[string]string{}}
}

// send sends a request of the page, in the situation that the comment before its block names.
func (s *protocolServer) send(t *testing.T, request *codeBlock) (status int, body []byte) {
	t.Helper()
	switch request.directive {
	case "a minute later":
		s.Clock.Advance(time.Minute)
	case "during an outage":
		defer s.StoreOutage().End()
	}
	target, text := request.httpMessage()
	for printed, granted := range s.fences {
		text = strings.ReplaceAll(text, `"`+printed+`"`, `"`+granted+`"`)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, s.url+target, strings.NewReader(text))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+s.APIKey)
	req.Header.Set("Content-Type", "application/json")
	req.Close = true // no connection outlives the test
	res, err := (&http.Client{Timeout: commandTimeout}).Do(req)
	if err != nil {
		t.Fatalf("%s: %v", request.location(), err)
	}
	defer res.Body.Close() //nolint:errcheck // it has been read by then
	if body, err = io.ReadAll(res.Body); err != nil {
		t.Fatalf("%s: %v", request.location(), err)
	}
	return res.StatusCode, body
}

// opaqueFields must be present where the page has them, but their text may differ. They hold IDs,
// text for people, an error's protobuf form, or a delay with jitter.
var opaqueFields = []string{"requestId", "version", "message", "limit", "value", "retryAfter", "retryDelay"}

// matches compares a decoded value of the page with the server's. name is the field that holds it.
func (s *protocolServer) matches(name string, printed, got any) bool {
	switch printed := printed.(type) {
	case map[string]any:
		fields, _ := got.(map[string]any)
		same := fields != nil && len(fields) == len(printed)
		for name, value := range printed {
			same = same && s.matches(name, value, fields[name])
		}
		return same
	case []any:
		items, _ := got.([]any)
		same := len(items) == len(printed)
		for i := range printed {
			same = same && s.matches(name, printed[i], items[i])
		}
		return same
	case string:
		text, _ := got.(string)
		if name == "fence" {
			return s.matchesFence(printed, text)
		}
		return text == printed || slices.Contains(opaqueFields, name) && text != ""
	}
	return reflect.DeepEqual(printed, got)
}

// matchesFence requires that a token of the page always stands for the same token of the server.
func (s *protocolServer) matchesFence(printed, got string) bool {
	if _, seen := s.fences[printed]; !seen {
		s.fences[printed] = got
	}
	return got != "" && s.fences[printed] == got
}

func TestProtocolPageShowsTheServersResponses(t *testing.T) {
	t.Parallel()
	s := newProtocolServer(t)
	for _, e := range protocolExchanges(t) {
		status, body := s.send(t, &e.request)
		printedStatus, printedBody := e.response.httpMessage()
		var printed, got any
		if err := json.Unmarshal([]byte(printedBody), &printed); err != nil {
			t.Fatalf("%s: %v", e.response.location(), err)
		}
		if err := json.Unmarshal(body, &got); err != nil {
			t.Fatalf("%s: the server's response is not JSON: %v\n%s", e.response.location(), err, body)
		}
		if strconv.Itoa(status) != printedStatus || !s.matches("", printed, got) {
			t.Fatalf("%s: the page differs from the server's response, status %d:\n%s", e.response.location(), status, body)
		}
	}
}

func TestProtocolPageShowsEveryMethodDecisionAndStatus(t *testing.T) {
	t.Parallel()
	called := map[string]bool{}
	var responses strings.Builder
	for _, e := range protocolExchanges(t) {
		target, _ := e.request.httpMessage()
		called[path.Base(target)] = true
		responses.WriteString(e.response.text)
	}
	methods := warifuv1.File_warifu_v1_claim_proto.Services().ByName("ClaimService").Methods()
	for i := range methods.Len() {
		if name := string(methods.Get(i).Name()); !called[name] {
			t.Errorf("%s has no call of %s", protocolPage, name)
		}
	}
	for _, enum := range []map[int32]string{warifuv1.Decision_name, warifuv1.Status_name} {
		for number, name := range enum {
			if number != 0 && !strings.Contains(responses.String(), `"`+name+`"`) {
				t.Errorf("%s has no response with %s", protocolPage, name)
			}
		}
	}
}
