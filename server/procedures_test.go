//go:build !race

// These tests call every procedure many times, one call at a time. The race
// detector makes them several times slower and has little to find in them.

package server_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/warifu/warifu/storage"
	"github.com/warifu/warifu/storage/storagetest"
)

// TestCanaries calls every procedure with canaries in all that callers choose,
// while all is well, with a store that fails in every way and quotes what it
// fails on, with a bug, and under overload. None comes out where nobody may look
// for it.
func TestCanaries(t *testing.T) {
	t.Parallel()
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			t.Run(string(method.FullName()), func(t *testing.T) {
				t.Parallel()
				tr := setTraps(t)
				tr.ways(method, tr.finish(canaryEvent))
				tr.look()
			})
		}
	}
}

// ways calls a procedure in every way.
func (tr *traps) ways(method protoreflect.MethodDescriptor, fence int64) {
	tr.t.Helper()
	keys := []string{tr.keys["acme"], tr.keys["platform"], "wf_test_" + canaryKey, withChecksum("wf_test_0123456789abcdef_" + canaryKey)}
	var bodies [][]byte
	for _, m := range tr.requests(method, fence) {
		body, err := protojson.Marshal(m.Interface())
		if err != nil {
			tr.t.Fatal(err)
		}
		bodies = append(bodies, body)
	}
	bodies = append(bodies, []byte(canaryOther), []byte(`{"`+canaryOther+`":1}`))
	each := func(send func(credential string, body []byte)) {
		for _, key := range keys {
			for _, body := range bodies {
				send(key, body)
			}
		}
	}
	answered := func(credential string, body []byte) { tr.answered(method, credential, body) }
	each(answered)
	for _, sentinel := range []error{
		storage.ErrUnknown, storage.ErrUnavailable, storage.ErrFull, storage.ErrClockSuspect, storage.ErrDamaged, storage.ErrCursor, errors.New("a bug"),
	} {
		fault := fmt.Errorf(`%w: ERROR: restart transaction: WriteTooOldError: key /Table/106/1/4/"orders"/"%s"/0: value '%s' (SQLSTATE 40001)`, sentinel, canaryEvent, canaryBytes)
		if !errors.Is(sentinel, storage.ErrUnknown) { // of an engine that names no codes
			fault = fmt.Errorf(`%w: row "%s" is '%s'`, sentinel, canaryEvent, canaryBytes)
		}
		tr.rows.fault.set(fault)
		tr.failing(failAll(fault))
		each(answered)
		tr.failing(func(context.Context, storagetest.Call) storagetest.Fault {
			return storagetest.Fault{Lose: map[int]error{0: fault}}
		})
		each(answered)
	}
	tr.rows.fault.set(nil)
	tr.failing(nil)
	each(func(credential string, body []byte) {
		defer func() { _ = recover() }() // of the error's own answer, which cannot be written either
		tr.call(brokenWriter{httptest.NewRecorder()}, credential, method, bytes.NewReader(body))
	})
	each(func(credential string, body []byte) {
		tr.call(httptest.NewRecorder(), credential, method, brokenReader{bytes.NewReader(body)})
	})
	if !strings.Contains(tr.log.String(), "panic while serving") {
		tr.t.Error("there was no panic")
	}
}

// TestTenantsAreApart calls every procedure with a credential of one tenant and
// everything that another tenant has, and demands the bytes that it gives for
// things that nobody has.
func TestTenantsAreApart(t *testing.T) {
	t.Parallel()
	for _, service := range services() {
		for i := range service.Methods().Len() {
			method := service.Methods().Get(i)
			for _, fields := range [][]protoreflect.Name{nil, {"tenant"}, {"page_token"}, {"tenant", "page_token"}} {
				if slices.ContainsFunc(fields, func(f protoreflect.Name) bool { return method.Input().Fields().ByName(f) == nil }) {
					continue
				}
				t.Run(fmt.Sprintf("%s with %v", method.FullName(), fields), func(t *testing.T) {
					t.Parallel()
					theirs, nobodys := apart(t, method, fields, true), apart(t, method, fields, false)
					if theirs != nobodys {
						t.Errorf("of another tenant:\n%s\nof nobody:\n%s", theirs, nobodys)
					}
				})
			}
		}
	}
}

// apart makes an installation with a victim, calls the method as an intruder
// and returns what comes back, without what was sent.
func apart(t *testing.T, method protoreflect.MethodDescriptor, with []protoreflect.Name, theirs bool) string {
	t.Helper()
	in := install(t)
	victim := in.victim()
	in.tenant("intruder", map[string][]string{"intruder": {"claim", "read", "resolve", "admin:tenant"}})
	named := victim
	if !theirs {
		named = nobody(victim)
	}
	m := dynamicpb.NewMessage(method.Input())
	in.fill(m, &named, with)
	body, err := protojson.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	path := fmt.Sprintf("/%s/%s", method.Parent().FullName(), method.Name())
	req := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, bytes.NewReader(body))
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+in.keys["intruder"])
	req.Header.Set("X-Request-Id", "r")
	before := in.everythingOf(4)
	w := httptest.NewRecorder()
	in.server.Handler().ServeHTTP(w, req)
	if after := in.everythingOf(4); after != before {
		t.Errorf("the other tenant had\n%s\nand has\n%s", before, after)
	}
	if w.Code == http.StatusNotFound && strings.Contains(w.Body.String(), "does not implement") {
		t.Fatalf("%s is not served", path)
	}
	return fmt.Sprint(w.Code, " ", named.hide(t, w.Body.String()))
}
