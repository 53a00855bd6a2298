package proxy

import (
	"context"
	"net/http"

	warifu "github.com/warifu/warifu/sdk/go"
)

// responseRecorder notes how a request was answered.
type responseRecorder struct {
	http.ResponseWriter
	status int // 0 after an upgrade, or if no response was sent
	result string

	upstreamStatus int // 0 if the service did not respond
	// onOwnResponse, if set, can add headers to an error or a replay that the service did not write.
	onOwnResponse func(http.Header)
}

type recorderKey struct{}

func observe(w http.ResponseWriter, r *http.Request) (*responseRecorder, *http.Request) {
	rec := &responseRecorder{ResponseWriter: w, result: resultRejected}
	return rec, r.WithContext(context.WithValue(r.Context(), recorderKey{}, rec))
}

func (r *responseRecorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func (r *responseRecorder) WriteHeader(status int) {
	if status >= http.StatusOK {
		r.status = status
		if r.onOwnResponse != nil && status != r.upstreamStatus {
			r.onOwnResponse(r.Header())
		}
	}
	r.ResponseWriter.WriteHeader(status)
}

func noteForwarded(ctx context.Context, keyed bool, grant *warifu.Grant) {
	rec, ok := ctx.Value(recorderKey{}).(*responseRecorder)
	switch {
	case !ok:
	case grant.Observed:
		rec.result = resultObserved
	case grant.Unprotected:
		rec.result = resultUnprotected
	case keyed:
		rec.result = resultExecuted
	default:
		rec.result = resultPassed
	}
}

func noteResponse(response *http.Response) {
	if rec, ok := response.Request.Context().Value(recorderKey{}).(*responseRecorder); ok {
		rec.upstreamStatus = response.StatusCode
	}
}
