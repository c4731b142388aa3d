package lua

import "strings"

func (s *State) openBase() {
	g := s.Register(s.Globals, []Entry{
		{"assert", baseAssert}, {"collectgarbage", baseCollectGarbage}, {"error", baseError}, {"gcinfo", baseGCInfo},
		{"getmetatable", baseGetMetatable}, {"load", baseLoad}, {"loadstring", baseLoadString}, {"next", baseNext},
		{"pcall", ProtectedCall}, {"rawequal", baseRawEqual}, {"rawget", baseRawGet}, {"rawset", baseRawSet},
		{"select", baseSelect}, {"setmetatable", baseSetMetatable}, {"tonumber", baseToNumber},
		{"tostring", baseToString}, {"unpack", baseUnpack}, {"xpcall", baseXPCall},
	})
	s.SetField(g, "_G", g.Value())
	s.SetField(g, "_VERSION", s.String("Lua 5.1"))
	s.SetField(g, "pairs", s.loopStarter(baseNext, iteratesPairs, Value{}))
	s.SetField(g, "ipairs", s.loopStarter(nextElement, iteratesArray, Int(0)))
	var typeNames [TypeThread + 1]Value
	for t := range typeNames {
		typeNames[t] = Constant(Type(t).String())
	}
	s.SetField(g, "type", s.Function(func(s *State) int { return s.Return(typeNames[s.anyArg(1).Type()]) }))
}

// loopStarter returns pairs or ipairs.
func (s *State) loopStarter(step Native, kind iterator, start Value) Value {
	fn := s.Function(step)
	fn.ref.(*function).iterator = kind
	return s.closure(func(s *State) int { return s.Return(fn, s.typedArg(1, TypeTable), start) }, fn)
}

func baseNext(s *State) int {
	key, value := s.next(s.tableArg(1), s.Arg(2))
	if key.IsNil() {
		return s.Return(key)
	}
	return s.Return(key, value)
}

func nextElement(s *State) int {
	i := int(int32(s.intArg(2) + 1))
	if v := s.tableArg(1).At(i); !v.IsNil() {
		return s.Return(Int(i), v)
	}
	return 0
}

func baseAssert(s *State) int {
	if !s.anyArg(1).Truth() {
		s.raiseAt(1, BeforeNUL(s.optionalString(2, "assertion failed!")))
	}
	return s.ArgCount()
}

func baseError(s *State) int {
	level := s.optionalInt(2, 1)
	if message, ok := s.Arg(1).ToString(); ok && level > 0 {
		s.raiseAt(level, message)
	}
	s.Raise(s.Arg(1))
	return 0
}

// optionArg returns the index of an argument among the allowed words.
func (s *State) optionArg(i int, word string, options ...string) int {
	for index, option := range options {
		if option == BeforeNUL(word) {
			return index
		}
	}
	s.argError(i, "invalid option '"+Excerpt(word)+"'")
	return 0
}

// baseCollectGarbage only measures: Go decides when to collect.
func baseCollectGarbage(s *State) int {
	options := []string{"stop", "restart", "collect", "count", "step", "setpause", "setstepmul"}
	option := options[s.optionArg(1, s.optionalString(1, "collect"), options...)]
	s.optionalInt(2, 0)
	switch option {
	case "collect":
		s.measure(0)
	case "count":
		return s.Return(Number(float64(s.used) / 1024))
	case "step":
		return s.Return(Bool(true))
	case "setpause", "setstepmul":
		return s.Return(Int(200))
	}
	return s.Return(Int(0))
}

func baseGCInfo(s *State) int { return s.Return(Int(s.used / 1024)) }

func baseGetMetatable(s *State) int {
	meta := s.metatable(s.anyArg(1))
	if meta == nil {
		return s.Return(Value{})
	}
	if shown := meta.Field("__metatable"); !shown.IsNil() {
		return s.Return(shown)
	}
	return s.Return(meta.Value())
}

func baseSetMetatable(s *State) int {
	t, meta := s.tableArg(1), s.Arg(2)
	s.argCheck(s.ArgCount() >= 2 && (meta.IsNil() || meta.Type() == TypeTable), 2, "nil or table expected")
	if !s.metamethod(t.Value(), "__metatable").IsNil() {
		s.Errorf("cannot change a protected metatable")
	}
	s.checkWritable(t)
	t.meta = meta.AsTable()
	return s.Return(t.Value())
}

func baseLoadString(s *State) int {
	source := s.stringArg(1)
	return s.loadSource(source, s.optionalString(2, source))
}

// baseLoad takes a string too, as Lua 5.2 does.
func baseLoad(s *State) int {
	if s.Arg(1).Type() == TypeString {
		return baseLoadString(s)
	}
	name := s.optionalString(2, "=(load)")
	reader := s.typedArg(1, TypeFunction)
	slot, source := s.thread.top, buffer{s: s}
	s.Push(s.Function(func(s *State) int {
		for {
			piece, size := s.Call(reader), len(source.bytes)
			if !source.addText(piece) && !piece.IsNil() {
				s.raiseAt(2, "reader function must return a string")
			}
			if len(source.bytes) == size {
				return s.Return(source.finish())
			}
		}
	}))
	if !s.protectedCall(slot, nil) {
		return s.Return(Value{}, s.Pop())
	}
	text, _ := s.thread.stack[slot].AsString()
	return s.loadSource(text, name)
}

func (s *State) loadSource(source, name string) int {
	name = strings.Clone(Excerpt(name))
	s.Hold(len(name))
	chunk, err := compile(source, &Chunk{name: name, private: true, bytes: len(name)}, func(bytes int) {
		s.Poll()
		s.Hold(bytes)
	})
	if err != nil {
		return s.Return(Value{}, s.String(err.Error()))
	}
	return s.Return(s.Load(chunk))
}

// ProtectedCall is pcall. After an error, the last value that it has pushed is the error value.
func ProtectedCall(s *State) int {
	s.anyArg(1)
	return s.callWithStatus(s.thread.top-s.ArgCount(), nil)
}

func baseXPCall(s *State) int {
	handler := s.anyArg(2)
	s.Push(s.Arg(1))
	return s.callWithStatus(s.thread.top-1, &handler)
}

// callWithStatus makes a protected call, and returns a success flag followed by the call's results.
func (s *State) callWithStatus(slot int, handler *Value) int {
	ok := s.protectedCall(slot, handler)
	s.Push(Value{})
	results := s.thread.stack[slot:s.thread.top]
	copy(results[1:], results)
	results[0] = Bool(ok)
	return len(results)
}

func baseRawEqual(s *State) int { return s.Return(Bool(rawEqual(s.anyArg(1), s.anyArg(2)))) }

func baseRawGet(s *State) int { return s.Return(s.tableArg(1).Get(s.anyArg(2))) }

func baseRawSet(s *State) int {
	t, key, value := s.tableArg(1), s.anyArg(2), s.anyArg(3)
	s.checkWritable(t)
	s.Set(t, key, value)
	return s.Return(t.Value())
}

func baseSelect(s *State) int {
	n := s.ArgCount()
	if text, _ := s.Arg(1).AsString(); strings.HasPrefix(text, "#") {
		return s.Return(Int(n - 1))
	}
	i := s.intArg(1)
	if i < 0 {
		i += n
	}
	s.argCheck(i >= 1, 1, "index out of range")
	return n - min(i, n)
}

func baseToNumber(s *State) int {
	var f float64
	var ok bool
	if base := s.optionalInt(2, 10); base == 10 {
		f, ok = s.anyArg(1).ToNumber()
	} else {
		text := s.stringArg(1)
		s.argCheck(2 <= base && base <= 36, 2, "base out of range")
		f, ok = parseInBase(text, base)
	}
	if !ok {
		return s.Return(Value{})
	}
	return s.Return(Number(f))
}

func baseToString(s *State) int {
	v := s.anyArg(1)
	if handler := s.metamethod(v, "__tostring"); !handler.IsNil() {
		return s.Return(s.Call(handler, v))
	}
	if v.Type() == TypeString {
		return s.Return(v)
	}
	return s.Return(s.String(v.String()))
}

func baseUnpack(s *State) int {
	t := s.tableArg(1)
	first, last := s.optionalInt(2, 1), s.optionalInt(3, t.Len())
	if last-first >= maxResults {
		s.Errorf("too many results to unpack")
	}
	for i := first; i <= last; i++ {
		s.Poll()
		s.Push(t.At(i))
	}
	return max(last-first+1, 0)
}
