package batch

import (
	"testing"

	"go.opentelemetry.io/otel/trace"
)

// A batch's span has one parent, preferably a sampled call, and links to the other sampled calls.
func TestBatchSpanIsUnderASampledCallAndLinksTheOthers(t *testing.T) {
	t.Parallel()
	sc := func(id byte, flags trace.TraceFlags) trace.SpanContext {
		return trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{id}, SpanID: trace.SpanID{id}, TraceFlags: flags})
	}
	// The "on" spans are sampled, and the "off" spans are not.
	none, off, off2, on, on2, on3 := trace.SpanContext{}, sc(1, 0), sc(2, 0), sc(3, 1), sc(4, 1), sc(5, 1)
	many := make([]trace.SpanContext, 500)
	for i := range many {
		many[i] = on
	}
	for name, tt := range map[string]struct {
		items  []trace.SpanContext
		parent trace.SpanContext
		links  int
	}{
		"none":                        {[]trace.SpanContext{none, none}, none, 0},
		"one":                         {[]trace.SpanContext{on}, on, 0},
		"all sampled":                 {[]trace.SpanContext{on, on2, on3}, on, 2},
		"none sampled":                {[]trace.SpanContext{none, off, off2}, off, 0},
		"the sampled one is parent":   {[]trace.SpanContext{off, off2, on}, on, 0},
		"the sampled ones are linked": {[]trace.SpanContext{off, on, none, off2, on2, on3}, on, 2},
		"too many":                    {many, on, linksMax},
	} {
		parent, links := parentAndLinks(tt.items)
		if !parent.Equal(tt.parent) || len(links) != tt.links {
			t.Errorf("%s: parent %s, %d links; want %s and %d", name, parent.SpanID(), len(links), tt.parent.SpanID(), tt.links)
		}
	}
}
