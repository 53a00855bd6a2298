package controlplane

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"slices"
	"strings"
	"testing"
)

// Object is a JSON object.
type Object = map[string]any

// Get decodes the object at path.
func (c *Cluster) Get(t *testing.T, path string, into any) {
	t.Helper()
	must(t, json.Unmarshal(c.Request(t, http.MethodGet, path, nil), into))
}

// List returns the objects of the collection at path, sorted by name.
func List[T any](t *testing.T, c *Cluster, path string) []T {
	t.Helper()
	var list struct{ Items []T }
	c.Get(t, path, &list)
	return list.Items
}

// Create posts an object with the given name and top-level fields.
func (c *Cluster) Create(t *testing.T, path, name string, fields Object) {
	t.Helper()
	fields["metadata"] = Object{"name": name}
	c.Request(t, http.MethodPost, path, fields)
}

// Request sends body as JSON and returns the response. An error status that is not in
// allowedErrors fails the test.
func (c *Cluster) Request(t *testing.T, method, path string, body any, allowedErrors ...int) []byte {
	t.Helper()
	reply, err := c.call(t.Context(), method, path, body, allowedErrors...)
	must(t, err)
	return reply
}

// SetStatus updates the status of an object of a core resource, such as "pods". It does nothing if
// the object has been deleted or replaced.
func (c *Cluster) SetStatus(ctx context.Context, resource string, of Metadata, status Object) error {
	path := "/api/v1/namespaces/" + of.Namespace + "/" + resource + "/" + of.Name + "/status"
	_, err := c.call(ctx, http.MethodPatch, path, Object{"metadata": Object{"uid": of.UID}, "status": status},
		http.StatusNotFound, http.StatusConflict, http.StatusUnprocessableEntity)
	return err
}

// ReadyStatus returns the status of a pod that passes its probes.
func ReadyStatus() Object {
	return Object{"phase": "Running", "conditions": []Object{{"type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z"}}}
}

// WatchPendingPods calls handle for each change to a pending pod, until ctx ends or an error occurs.
func (c *Cluster) WatchPendingPods(ctx context.Context, handle func(*Pod) error) error {
	response, err := c.send(ctx, http.MethodGet, "/api/v1/pods?watch=true&fieldSelector=status.phase%3DPending", nil)
	if err != nil {
		return err
	}
	for events := json.NewDecoder(response.Body); err == nil; {
		var event struct {
			Type   string
			Object Pod
		}
		if err = events.Decode(&event); err == nil && (event.Type == "ADDED" || event.Type == "MODIFIED") {
			err = handle(&event.Object)
		}
	}
	return errors.Join(err, response.Body.Close())
}

// Responds reports whether a GET of url returns status 200. It trusts [Cluster.Cert], and sends no credentials.
func (c *Cluster) Responds(t *testing.T, url string) bool {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	must(t, err)
	response, err := c.client.Do(request)
	return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
}

// Proxy returns a handler that forwards requests to the API server as its administrator. It asks
// for uncompressed JSON, so that observe can read each response.
func (c *Cluster) Proxy(observe func(*http.Response) error) http.Handler {
	return &httputil.ReverseProxy{
		Transport: c.client.Transport,
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host, _ = strings.Cut(c.url, "://")
			r.Out.Header.Set("Authorization", "Bearer "+c.token)
			r.Out.Header.Set("Accept", "application/json")
			r.Out.Header.Del("Accept-Encoding")
		},
		ModifyResponse: observe,
	}
}

func (c *Cluster) call(ctx context.Context, method, path string, body any, allowedErrors ...int) ([]byte, error) {
	response, err := c.send(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	reply, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices && !slices.Contains(allowedErrors, response.StatusCode) {
		err = fmt.Errorf("%s %s: %s", method, path, reply)
	}
	return reply, errors.Join(err, response.Body.Close())
}

func (c *Cluster) send(ctx context.Context, method, path string, body any) (*http.Response, error) {
	payload, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequestWithContext(ctx, method, c.url+path, bytes.NewReader(payload))
	if err != nil {
		return nil, err
	}
	request.Header.Set("Authorization", "Bearer "+c.token)
	if method == http.MethodPatch {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	}
	return c.client.Do(request)
}
