package lua

// Call calls a function and returns its first result.
func (s *State) Call(fn Value, args ...Value) Value {
	slot := s.thread.top
	s.Push(fn)
	for _, v := range args {
		s.Push(v)
	}
	s.call(slot, 1)
	return s.Pop()
}

// call calls the function in a slot of the stack with the values above it. The results replace them.
func (s *State) call(slot, wanted int) {
	s.nested++
	if s.nested >= maxNested+s.extraDepth {
		s.fail("C stack overflow")
	}
	s.Poll()
	if s.enter(slot, wanted) {
		s.execute(len(s.thread.frames))
	}
	s.nested--
}

// enter begins a call. It returns true if it has pushed the frame of a Lua function, and false if
// a native function has run.
func (s *State) enter(slot, wanted int) bool {
	t := s.thread
	fn, ok := t.stack[slot].ref.(*function)
	if !ok {
		fn = s.insertCallHandler(slot)
	}
	if len(t.frames) >= maxFrames+s.extraDepth {
		s.fail("stack overflow")
	}
	if len(t.frames) == cap(t.frames) {
		size := max(4, 2*len(t.frames))
		s.charge(size * frameBytes)
		t.frames = append(make([]frame, 0, size), t.frames...)
	}
	f := frame{fn: fn, slot: slot, base: slot + 1, wanted: wanted}
	p := fn.proto
	if p == nil {
		t.frames = append(t.frames, f)
		held := s.held
		n := fn.native(s)
		s.held = held
		if !s.yielding {
			t.leave(t.top-n, n)
		}
		return false
	}
	args := t.top - f.base
	if end := t.top + p.parameters + p.registers; end > len(t.stack) {
		s.growStack(t, end)
	}
	if args < p.parameters {
		clear(t.stack[t.top : f.base+p.parameters])
	} else if p.variadic {
		copy(t.stack[t.top:], t.stack[f.base:f.base+p.parameters])
		f.base, f.varargs = t.top, args-p.parameters
	}
	t.top = f.base + p.registers
	t.frames = append(t.frames, f)
	return true
}

// insertCallHandler makes a value that is no function the first argument of its __call.
func (s *State) insertCallHandler(slot int) *function {
	t := s.thread
	callee := t.stack[slot]
	handler := s.metamethod(callee, "__call")
	fn, ok := handler.ref.(*function)
	if !ok {
		s.failOperand("call", callee, 0)
	}
	s.Push(Value{})
	copy(t.stack[slot+1:t.top], t.stack[slot:])
	t.stack[slot] = handler
	return fn
}

// leave ends the innermost call, whose n results begin at from.
func (t *thread) leave(from, n int) {
	f := &t.frames[len(t.frames)-1]
	wanted := f.wanted
	if wanted == allResults {
		wanted = n
	}
	for i := range wanted {
		if i < n {
			t.stack[f.slot+i] = t.stack[from+i]
		} else {
			t.stack[f.slot+i] = Value{}
		}
	}
	t.top = f.slot + wanted
	t.frames = t.frames[:len(t.frames)-1]
}

// try runs body and returns the Lua error that it raises. The frames of the failed calls remain.
func (s *State) try(body func()) (err *Error) {
	nested, held := s.nested, s.held
	finished := false
	defer func() {
		if finished || s.aborted != nil { // An abort is not recovered here.
			return
		}
		p := recover()
		var ok bool
		if err, ok = p.(*Error); !ok {
			panic(p)
		}
		s.nested, s.held = nested, held
	}()
	body()
	finished = true
	return nil
}

// protectedCall is call with all results. After an error it leaves the error value in the slot,
// or what the handler makes of it, if there is a handler.
func (s *State) protectedCall(slot int, handler *Value) bool {
	t := s.thread
	depth := len(t.frames)
	err := s.try(func() { s.call(slot, allResults) })
	if err == nil {
		return true
	}
	value := err.Value
	if handler != nil {
		value = s.handle(*handler, value)
	}
	t.frames, t.top = t.frames[:depth], slot
	s.Push(value)
	return false
}

// handle calls an error handler, and calls it again for the errors that it raises itself.
func (s *State) handle(handler, value Value) Value {
	extra, nested := s.extraDepth, s.nested
	defer func() { s.extraDepth, s.nested = extra, nested }()
	for s.extraDepth = handlerReserve; s.nested < maxNested+handlerReserve && handler.Type() == TypeFunction; s.nested++ {
		s.Push(value)
		err := s.try(func() { value = s.Call(handler, value) })
		if err == nil {
			return value
		}
		value = err.Value
	}
	return s.String("error in error handling")
}
