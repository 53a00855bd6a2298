// Command testclient lets tests in other languages drive the Go client. It reads one JSON command per
// line from standard input and prints one JSON response for each. WARIFU_URL and WARIFU_API_KEY
// select the server.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	warifu "github.com/warifu/warifu/sdk/go"
	"github.com/warifu/warifu/sdk/go/digest"
)

// command describes one client call. Each Op uses a subset of the fields.
type command struct {
	Op string `json:"op"` // claim, record, complete, release, do, do_json, inbox or lookup

	// The event ID is built from Parts. Content gets one digest for each scheme version in
	// Versions; see newSchemes.
	Consumer string   `json:"consumer"`
	Parts    []string `json:"parts"`
	Content  string   `json:"content"`
	Versions []int    `json:"versions"`
	TimeMS   int64    `json:"time_ms"` // 0 for no event time

	Database string `json:"database"` // the PostgreSQL URL for inbox

	// Grant is a name under which claim saves its grant for a later complete or release.
	Grant string `json:"grant"`

	// The completion that record, complete and do store.
	Outcome     string            `json:"outcome"`
	Body        []byte            `json:"body"`
	ContentType string            `json:"content_type"`
	Metadata    map[string]string `json:"metadata"`
	// Value is what the handler of do_json returns. If SoldOut names an item, the handler returns a
	// SoldOutError instead.
	Value   map[string]any `json:"value"`
	SoldOut string         `json:"sold_out"`
}

type response map[string]any

func main() {
	log.SetFlags(0)
	if err := serve(os.Stdin, os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func serve(in io.Reader, out io.Writer) (err error) {
	schemes, err := newSchemes()
	if err != nil {
		return err
	}
	client, err := warifu.New("")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, client.Close()) }()
	w := worker{client, schemes, map[string]warifu.Grant{}}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var c command
		if err := json.Unmarshal(lines.Bytes(), &c); err != nil {
			return err
		}
		text, err := json.Marshal(w.do(context.Background(), &c))
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(out, "%s\n", text); err != nil {
			return err
		}
	}
	return lines.Err()
}

// newSchemes returns two versions of a digest scheme. Version 2 excludes /sent_at.
func newSchemes() (map[int]*digest.Scheme, error) {
	older, err := digest.New(digest.Config{Schema: "order", Version: 1})
	if err != nil {
		return nil, err
	}
	newer, err := digest.New(digest.Config{Schema: "order", Version: 2, Exclude: []string{"/sent_at"}})
	return map[int]*digest.Scheme{1: older, 2: newer}, err
}

type worker struct {
	client  *warifu.Client
	schemes map[int]*digest.Scheme
	grants  map[string]warifu.Grant
}

func (w *worker) do(ctx context.Context, c *command) response {
	e, err := w.event(c)
	if err != nil {
		return response{"error": err.Error()}
	}
	switch c.Op {
	case "claim":
		claim, err := w.client.Claim(ctx, e)
		w.grants[c.Grant] = claim.Grant
		return encodeClaim(&claim, err)
	case "record":
		claim, err := w.client.Record(ctx, e, c.completion())
		return encodeClaim(&claim, err)
	case "complete":
		return encodeError(w.client.Complete(ctx, w.grants[c.Grant], c.completion()))
	case "release":
		return encodeError(w.client.Release(ctx, w.grants[c.Grant]))
	case "do":
		return w.run(ctx, c, e)
	case "do_json":
		return w.runJSON(ctx, c, e)
	case "inbox":
		return runInbox(ctx, c, e)
	case "lookup":
		r, err := w.client.Lookup(ctx, e.Consumer, e.ID)
		if err != nil {
			return encodeError(err)
		}
		return encodeRecord(&r)
	}
	return response{"error": "no op: " + c.Op}
}

func (w *worker) event(c *command) (warifu.Event, error) {
	e := warifu.Event{Consumer: c.Consumer, ID: digest.Key(c.Parts...)}
	if c.TimeMS != 0 {
		e.Time = time.UnixMilli(c.TimeMS)
	}
	if len(c.Versions) == 0 {
		return e, nil
	}
	var schemes []*digest.Scheme
	for _, v := range c.Versions {
		schemes = append(schemes, w.schemes[v])
	}
	set, err := digest.NewSet(schemes...)
	if err != nil {
		return e, err
	}
	e.Digests, err = set.JSON([]byte(c.Content))
	return e, err
}

func (c *command) completion() warifu.Completion {
	done := warifu.Completion{Body: c.Body, ContentType: c.ContentType, Metadata: c.Metadata}
	if c.Outcome == warifu.Rejected.String() {
		done.Outcome = warifu.Rejected
	}
	return done
}

func (w *worker) run(ctx context.Context, c *command, e warifu.Event) response {
	ran := false
	result, err := w.client.Do(ctx, e, func(context.Context, warifu.Grant) (warifu.Completion, error) {
		ran = true
		done := c.completion()
		if done.Outcome == warifu.Rejected {
			return warifu.Completion{}, warifu.Reject(done)
		}
		return done, nil
	})
	if err != nil && !errors.Is(err, warifu.ErrRejected) {
		return encodeDoError(ran, err)
	}
	return response{"ran": ran, "accepted": result.Accepted, "stored": encodeStored(&result.Stored)}
}

// SoldOutError is a permanent rejection that every SDK stores under the same name.
type SoldOutError struct {
	Item string `json:"item"`
}

// Error names the item.
func (e *SoldOutError) Error() string { return e.Item + " is sold out" }

func (w *worker) runJSON(ctx context.Context, c *command, e warifu.Event) response {
	ran := false
	value, result, err := warifu.DoJSON(ctx, w.client, e,
		func(context.Context, warifu.Grant) (map[string]any, error) {
			ran = true
			if c.SoldOut != "" {
				return nil, &SoldOutError{Item: c.SoldOut}
			}
			return c.Value, nil
		},
		warifu.WithRejections(warifu.Rejection[*SoldOutError]("sold-out")))
	if soldOut, ok := errors.AsType[*SoldOutError](err); ok {
		return response{"ran": ran, "accepted": result.Accepted, "sold_out": soldOut.Item}
	}
	if err != nil {
		return encodeDoError(ran, err)
	}
	return response{"ran": ran, "accepted": result.Accepted, "value": value}
}
