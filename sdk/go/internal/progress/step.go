package progress

// StepStatus says how far a step has come. The values are the protocol's.
type StepStatus uint8

// The statuses of a step.
const (
	Started StepStatus = iota + 1
	Finished
	NoEffect
)

// tooLarge is the protocol's only reason for a result that a client leaves out.
const tooLarge = 1

// Step is a step as a record has it, or a report that changes its status.
type Step struct {
	Name    string
	Status  StepStatus
	Number  uint32 // of its latest start
	Result  []byte
	Omitted uint8 // the protocol's reason why a finished step has no result
}

// WithoutResult returns s as a report that leaves its result out.
func (s Step) WithoutResult() Step {
	if s.Status == Finished {
		s.Result, s.Omitted = nil, tooLarge
	}
	return s
}
