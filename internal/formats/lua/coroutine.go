package lua

type status uint8

const (
	statusSuspended status = iota
	statusRunning
	statusNormal // The coroutine has resumed another one.
	statusDead
)

func (st status) String() string { return [...]string{"suspended", "running", "normal", "dead"}[st] }

func (s *State) openCoroutine() {
	s.library("coroutine", []Entry{
		{"create", coroutineCreate}, {"resume", coroutineResume}, {"running", coroutineRunning},
		{"status", coroutineStatus}, {"wrap", coroutineWrap}, {"yield", coroutineYield},
	})
}

func (s *State) threadArg(i int) *thread {
	t, ok := s.Arg(i).ref.(*thread)
	s.argCheck(ok, i, "coroutine expected")
	return t
}

func coroutineCreate(s *State) int {
	fn, ok := s.Arg(1).ref.(*function)
	s.argCheck(ok && fn.proto != nil, 1, "Lua function expected")
	s.charge(threadBytes + valueBytes)
	return s.Return(Value{ref: &thread{object: s.newObject(), stack: []Value{s.Arg(1)}, top: 1}})
}

func coroutineRunning(s *State) int {
	if s.thread == s.main {
		return s.Return(Value{})
	}
	return s.Return(Value{ref: s.thread})
}

func coroutineStatus(s *State) int { return s.Return(s.String(s.threadArg(1).status.String())) }

// coroutineYield leaves its frame on the stack. The next resume returns from it.
func coroutineYield(s *State) int {
	if s.thread == s.main || s.nested != s.thread.nested {
		s.fail("attempt to yield across metamethod/C-call boundary")
	}
	s.yielding = true
	return 0
}

func coroutineResume(s *State) int {
	results, ok := s.resume(s.threadArg(1), s.args()[1:])
	return s.Return(Bool(ok)) + s.Return(results...)
}

func coroutineWrap(s *State) int {
	coroutineCreate(s)
	co := s.Arg(s.ArgCount())
	return s.Return(s.closure(func(s *State) int {
		results, ok := s.resume(co.ref.(*thread), s.args())
		if ok {
			return s.Return(results...)
		}
		if message, isText := results[0].ToString(); isText {
			s.raiseAt(1, message)
		}
		s.Raise(results[0])
		return 0
	}, co))
}

// resume runs a coroutine until it yields or ends. It returns what that passes back, or the error.
func (s *State) resume(co *thread, args []Value) (results []Value, ok bool) {
	if co.status != statusSuspended {
		return []Value{s.String("cannot resume " + co.status.String() + " coroutine")}, false
	}
	if s.nested >= maxNested {
		return []Value{s.String("C stack overflow")}, false
	}
	if size := co.top + len(args); size > len(co.stack) {
		s.growStack(co, size)
	}
	co.top += copy(co.stack[co.top:], args)

	resumer := s.thread
	s.thread, resumer.status, co.status = co, statusNormal, statusRunning
	s.nested++
	co.nested = s.nested
	err := s.try(func() { s.proceed(co, len(args)) })
	s.nested--
	s.thread, resumer.status = resumer, statusRunning

	if s.yielding {
		s.yielding, co.status = false, statusSuspended
		return co.takeYielded(s), true
	}
	results = co.stack[:co.top]
	if err != nil {
		results = []Value{err.Value}
	}
	co.status, co.stack, co.frames, co.top = statusDead, nil, nil, 0
	return results, err == nil
}

// proceed starts a coroutine, or returns from its yield, with the values on top of its stack.
func (s *State) proceed(co *thread, args int) {
	if len(co.frames) == 0 {
		s.enter(0, allResults)
	} else {
		wanted := co.frames[len(co.frames)-1].wanted
		co.leave(co.top-args, args)
		co.resumeCaller(wanted)
	}
	s.execute(1)
}

// takeYielded removes the arguments of yield from the stack.
func (t *thread) takeYielded(s *State) []Value {
	base := t.frames[len(t.frames)-1].base
	s.Hold((t.top - base) * valueBytes)
	values := append([]Value(nil), t.stack[base:t.top]...)
	t.top = base
	return values
}
