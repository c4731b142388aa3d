package lua

import (
	"fmt"
	"math"
	"sync/atomic"
)

const (
	// maxFrames limits the depth of calls in one coroutine.
	maxFrames = 20000
	// maxNested limits calls that pass through Go: pcall, metamethods, callbacks and coroutines.
	maxNested = 200
	// handlerReserve is how far an error handler may exceed these two limits.
	handlerReserve = 25
	// maxResults limits the values that a library function returns.
	maxResults = 1 << 20
	// allResults asks a call for as many results as there are.
	allResults = -1
	// idleStack is the size of the stack between runs.
	idleStack = 128
)

// Options are the limits of a state.
type Options struct {
	// MemoryLimit is how many bytes may be reachable at one time.
	MemoryLimit int
	// OnMemory, if not nil, receives the bytes in use and the bytes allowed until its next call. If it returns an
	// error, the script is aborted with that.
	OnMemory func(used, allowed int) error
	// Interrupt, if not nil, may be set by any goroutine. While it is set, a script calls
	// OnInterrupt at every step.
	Interrupt *atomic.Bool
	// OnInterrupt may block. If it returns an error, the script is aborted with that.
	OnInterrupt func() error
}

// State runs scripts, one at a time.
type State struct {
	// Globals holds the global variables of all functions.
	Globals *Table
	// Registry holds the values that the host keeps between runs, so that they are counted.
	Registry *Table
	// Random is the state of math.random.
	Random Random

	options    Options
	stringMeta *Table
	main       *thread
	thread     *thread // thread is the running thread.
	nested     int     // nested counts the active calls through Go.
	extraDepth int     // extraDepth is handlerReserve during an error handler, otherwise 0.
	yielding   bool
	lastID     uint32
	aborted    error

	used, threshold int
	held, retained  int
	epoch           uint32
}

// thread is the main program or a coroutine.
type thread struct {
	object
	stack  []Value
	top    int // The live part of the stack ends at top.
	frames []frame
	status status
	nested int // The thread may yield only when State.nested has this value.
}

// frame is a call that is under way.
type frame struct {
	fn        *function
	slot      int // slot is the stack index of the function, and later of its results.
	base      int // Registers or arguments start at base; extra arguments lie just below.
	pc        int // pc is the index of the next instruction.
	wanted    int // The caller wants this many results.
	varargs   int
	tailCalls int // tailCalls counts the frames that this one has replaced.
}

// NewState returns a state whose globals hold the libraries.
func NewState(o Options) *State {
	s := &State{Random: NewRandom(), threshold: math.MaxInt}
	s.options.Interrupt = new(atomic.Bool)
	s.main = &thread{stack: make([]Value, idleStack)}
	s.thread = s.main
	s.Globals, s.Registry = s.NewTable(0, 0), s.NewTable(0, 0)
	s.openBase()
	s.openString()
	s.openTable()
	s.openMath()
	s.openCoroutine()
	s.openBit()
	s.openStruct()
	s.openMessagePack()
	s.SetField(s.Globals, "cjson", s.newJSON().Value())
	if o.Interrupt == nil {
		o.Interrupt = s.options.Interrupt
	}
	s.options, s.threshold = o, min(measureAfter, o.MemoryLimit)
	return s
}

// Run calls body, which may use all methods of the state. The error is an *Error if a script
// raised it. Any other error is an abort, after which the state only returns that error.
func (s *State) Run(body func()) (err error) {
	if s.aborted != nil {
		return s.aborted
	}
	defer func() {
		switch p := recover().(type) {
		case nil:
		case *Error:
			p.Source, p.Line = s.errorPosition()
			err = p
		case abort:
			err, s.aborted = p.cause, p.cause
		default:
			s.aborted = fmt.Errorf("%w: %v", ErrInternal, p)
			err = s.aborted
		}
		s.reset()
	}()
	body()
	return nil
}

func (s *State) reset() {
	t := s.main
	if len(t.stack) > 8*idleStack || cap(t.frames) > idleStack {
		t.stack, t.frames = make([]Value, idleStack), nil
	}
	clear(t.stack)
	clear(t.frames[:cap(t.frames)])
	t.top, t.frames = 0, t.frames[:0]
	s.thread, s.nested, s.extraDepth, s.held, s.retained = t, 0, 0, 0, 0
}

// Poll lets the host pause or abort the script, if it has asked to.
func (s *State) Poll() {
	if s.options.Interrupt.Load() {
		s.interrupted()
	}
}

func (s *State) interrupted() {
	if err := s.options.OnInterrupt(); err != nil {
		s.Abort(err)
	}
}

// Load returns the main function of a chunk.
func (s *State) Load(c *Chunk) Value {
	if c.private {
		s.charge(c.bytes)
	}
	s.charge(functionBytes)
	return Value{ref: &function{object: s.newObject(), proto: c.main}}
}

// Function returns a native function as a value.
func (s *State) Function(native Native) Value { return s.closure(native, Value{}) }

// closure returns a native function that keeps a value alive.
func (s *State) closure(native Native, bound Value) Value {
	s.charge(2 * functionBytes) // The factor allows for the variables of the Go closure.
	return Value{ref: &function{object: s.newObject(), native: native, bound: bound}}
}

// Entry is a named function of a library.
type Entry struct {
	Name     string
	Function Native
}

// Register adds functions to a table, and returns the table.
func (s *State) Register(t *Table, entries []Entry) *Table {
	for _, e := range entries {
		s.SetField(t, e.Name, s.Function(e.Function))
	}
	return t
}

func (s *State) library(name string, entries []Entry) *Table {
	t := s.Register(s.NewTable(0, len(entries)), entries)
	s.SetField(s.Globals, name, t.Value())
	return t
}

// Push puts a value on the stack, where it counts as reachable.
func (s *State) Push(v Value) {
	t := s.thread
	if t.top == len(t.stack) {
		s.growStack(t, t.top+1)
	}
	t.stack[t.top] = v
	t.top++
}

// Pop removes the last value from the stack.
func (s *State) Pop() Value {
	t := s.thread
	t.top--
	return t.stack[t.top]
}

// Return pushes the results of a native function, and returns their number.
func (s *State) Return(results ...Value) int {
	for _, v := range results {
		s.Push(v)
	}
	return len(results)
}

func (s *State) growStack(t *thread, size int) {
	size = max(size, 2*len(t.stack))
	s.charge(size * valueBytes)
	stack := make([]Value, size)
	copy(stack, t.stack)
	t.stack = stack
}
