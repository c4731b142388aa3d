package lua

// This file reads the arguments of the running native function, which are numbered from 1.

// ArgCount returns the number of arguments, plus that of the values pushed since.
func (s *State) ArgCount() int { return len(s.args()) }

// args returns the arguments. The slice is valid until the stack grows.
func (s *State) args() []Value {
	t := s.thread
	return t.stack[t.frames[len(t.frames)-1].base:t.top]
}

// Arg returns an argument, or nil if there are fewer.
func (s *State) Arg(i int) Value {
	if args := s.args(); i <= len(args) {
		return args[i-1]
	}
	return Value{}
}

func (s *State) argError(i int, problem string) {
	name := variable{name: "?"}
	if caller, _ := s.frameAt(1); caller != nil && caller.fn.proto != nil {
		op := caller.fn.proto.code[caller.pc-1].op
		isCall := op == opCall || op == opTailCall || op == opIterate
		if known := caller.operandName(0); known.kind != "" && isCall {
			name = known
		}
	}
	if name.kind == "method" {
		i--
		if i == 0 {
			s.Errorf("calling '%s' on bad self (%s)", Excerpt(name.name), problem)
		}
	}
	s.Errorf("bad argument #%d to '%s' (%s)", i, Excerpt(name.name), problem)
}

func (s *State) argCheck(ok bool, i int, problem string) {
	if !ok {
		s.argError(i, problem)
	}
}

func (s *State) typeError(i int, expected Type) {
	got := "no value"
	if i <= s.ArgCount() {
		got = s.Arg(i).Type().String()
	}
	s.argError(i, expected.String()+" expected, got "+got)
}

func (s *State) anyArg(i int) Value {
	s.argCheck(i <= s.ArgCount(), i, "value expected")
	return s.Arg(i)
}

func (s *State) typedArg(i int, expected Type) Value {
	v := s.Arg(i)
	if v.Type() != expected {
		s.typeError(i, expected)
	}
	return v
}

func (s *State) tableArg(i int) *Table { return s.typedArg(i, TypeTable).AsTable() }

func (s *State) stringArg(i int) string {
	text, ok := s.Arg(i).ToString()
	if !ok {
		s.typeError(i, TypeString)
	}
	return text
}

func (s *State) numberArg(i int) float64 {
	f, ok := s.Arg(i).ToNumber()
	if !ok {
		s.typeError(i, TypeNumber)
	}
	return f
}

// longArg returns an argument as a 64-bit integer, and intArg as a 32-bit integer, which wraps.
func (s *State) longArg(i int) int { return int(Truncate(s.numberArg(i))) }
func (s *State) intArg(i int) int  { return int(int32(s.longArg(i))) }

func (s *State) optionalLong(i, otherwise int) int {
	if s.Arg(i).IsNil() {
		return otherwise
	}
	return s.longArg(i)
}

func (s *State) optionalInt(i, otherwise int) int { return int(int32(s.optionalLong(i, otherwise))) }

func (s *State) optionalString(i int, otherwise string) string {
	if s.Arg(i).IsNil() {
		return otherwise
	}
	return s.stringArg(i)
}
