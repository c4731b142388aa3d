package lua

func (s *State) openTable() {
	s.library("table", []Entry{
		{"concat", tableConcat}, {"foreach", tableForEach}, {"foreachi", tableForEachI}, {"getn", tableGetN}, {"maxn", tableMaxN},
		{"insert", tableInsert}, {"remove", tableRemove}, {"setn", tableSetN}, {"sort", tableSort},
	})
}

// setAt is how the library stores an element: without metamethods, but not in a read-only table.
func (s *State) setAt(t *Table, i int, v Value) {
	s.Poll()
	s.checkWritable(t)
	s.Set(t, Int(i), v)
}

func tableConcat(s *State) int {
	separator, t := s.optionalString(2, ""), s.tableArg(1)
	first, last := s.optionalInt(3, 1), s.optionalInt(4, t.Len())
	size := 0 // size does not count numbers.
	for i := first; i <= last; i++ {
		s.Poll()
		v := t.At(i)
		if !isText(v) {
			s.Errorf("invalid value (%s) at index %d in table for 'concat'", v.Type(), i)
		}
		text, _ := v.AsString()
		size += len(text) + len(separator)
	}
	out := s.exactBuffer(max(size-len(separator), 0))
	for i := first; i <= last; i++ {
		s.Poll()
		out.addText(t.At(i))
		if i < last {
			out.add(separator)
		}
	}
	return s.Return(out.finish())
}

func tableForEach(s *State) int {
	t, fn := s.tableArg(1), s.typedArg(2, TypeFunction)
	for key, value := s.next(t, Value{}); !key.IsNil(); key, value = s.next(t, key) {
		s.Push(key) // the function may remove it from the table
		if result := s.Call(fn, key, value); !result.IsNil() {
			return s.Return(result)
		}
		s.Pop()
	}
	return 0
}

func tableForEachI(s *State) int {
	t, fn := s.tableArg(1), s.typedArg(2, TypeFunction)
	for i := range t.Len() {
		if result := s.Call(fn, Int(i+1), t.At(i+1)); !result.IsNil() {
			return s.Return(result)
		}
	}
	return 0
}

func tableGetN(s *State) int { return s.Return(Int(s.tableArg(1).Len())) }

func tableSetN(s *State) int {
	s.tableArg(1)
	s.Errorf("'setn' is obsolete")
	return 0
}

func tableMaxN(s *State) int {
	largest := 0.0
	for key := range s.tableArg(1).All {
		if key.num > largest {
			largest = key.num
		}
	}
	return s.Return(Number(largest))
}

func tableInsert(s *State) int {
	t, args := s.tableArg(1), s.ArgCount()
	if args != 2 && args != 3 {
		s.Errorf("wrong number of arguments to 'insert'")
	}
	end := t.Len() + 1
	at := end
	if args == 3 {
		at = s.intArg(2)
	}
	for i := end; i > at; i-- {
		s.setAt(t, i, t.At(i-1))
	}
	s.setAt(t, at, s.Arg(args))
	return 0
}

func tableRemove(s *State) int {
	t := s.tableArg(1)
	last := t.Len()
	at := s.optionalInt(2, last)
	if at < 1 || at > last {
		return 0
	}
	s.Push(t.At(at))
	for ; at < last; at++ {
		s.setAt(t, at, t.At(at+1))
	}
	s.setAt(t, last, Value{})
	return 1
}
