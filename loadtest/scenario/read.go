package scenario

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"time"

	"github.com/warifu/warifu/internal/input"
)

// Defaults of a scenario.
const (
	ConsumerDefault = "loadtest"
	eventIDDefault  = 40
	eventIDMin      = 33
	resultDefault   = 64
	digestDefault   = 32
	lagDefault      = time.Second
	lingerDefault   = 4 * time.Millisecond
	inFlightDefault = 4096
	backlogDefault  = 1_000_000
	batchDefault    = 256
	sendersDefault  = 4
	achievedDefault = 0.95
	refineDefault   = 3
	p99Default      = time.Second
)

// Read parses a YAML scenario, applies the defaults and validates it. It reports all validation
// errors together.
func Read(r io.Reader) (*Scenario, error) {
	s := &Scenario{}
	text, err := input.Read(r, bytesMax)
	if err == nil {
		err = input.YAML(text, s)
	}
	if err == nil && reflect.ValueOf(*s).IsZero() {
		err = errors.New("the file is empty")
	}
	if err != nil {
		return nil, fmt.Errorf("read scenario: %w", err)
	}
	s.setDefaults()
	if err := s.Validate(); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *Scenario) setDefaults() {
	s.Knee.Achieved = cmp.Or(s.Knee.Achieved, achievedDefault)
	s.Knee.P99 = cmp.Or(s.Knee.P99, p99Default)
	if s.Lab != nil {
		s.Lab.Store, s.Lab.Replicas = enumOr(s.Lab.Store, "embedded"), cmp.Or(s.Lab.Replicas, 1)
	}
	for i := range s.Faults {
		s.Faults[i].Kind = enumOr(s.Faults[i].Kind, "")
	}
	for i := range s.Stages {
		if ramp := s.Stages[i].Ramp; ramp != nil {
			refine := ramp.Refines()
			ramp.Refine = &refine
		}
	}
	for i := range s.Streams {
		s.Streams[i].setDefaults()
	}
}

func (s *Stream) setDefaults() {
	s.Consumer = cmp.Or(s.Consumer, ConsumerDefault)
	s.Call, s.Work = enumOr(s.Call, CallSDK), enumOr(s.Work, WorkComplete)
	s.Keys, s.Arrivals = enumOr(s.Keys, KeysFresh), enumOr(s.Arrivals, ArrivalsPoisson)
	if s.Rate == 0 {
		s.Share = cmp.Or(s.Share, 1)
	}
	if s.Duplicates.Share > 0 {
		s.Duplicates.Lag = cmp.Or(s.Duplicates.Lag, lagDefault)
	}
	if s.ResultBytes == nil {
		s.ResultBytes = new(resultDefault)
	}
	if s.DigestBytes == nil {
		s.DigestBytes = new(digestDefault)
	}
	s.EventIDBytes = cmp.Or(s.EventIDBytes, eventIDDefault)
	s.BacklogMax = cmp.Or(s.BacklogMax, backlogDefault)
	if s.Call != CallBatch {
		s.InFlightMax = cmp.Or(s.InFlightMax, inFlightDefault)
		return
	}
	s.BatchMax, s.Senders = cmp.Or(s.BatchMax, batchDefault), cmp.Or(s.Senders, sendersDefault)
	s.Linger = cmp.Or(s.Linger, lingerDefault)
}

// enumOr normalizes the spelling of an enum value, and returns fallback if it is empty.
func enumOr[T ~string](v, fallback T) T { return cmp.Or(T(input.Fold(string(v))), fallback) }
