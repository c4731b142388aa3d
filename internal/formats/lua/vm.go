package lua

// fetch returns the value of a register or constant.
func fetch(registers, constants []Value, operand int32) Value {
	if operand < 0 {
		return constants[^operand]
	}
	return registers[operand]
}

// execute runs the innermost frame, until fewer than depth frames are left or the coroutine yields.
//
// The inner loop holds pointers into the stack and the frames. An instruction that may have moved
// these, by a call or a metamethod, continues the outer loop, which loads them again.
func (s *State) execute(depth int) {
	t, interrupt := s.thread, s.options.Interrupt
reload:
	for {
		f := &t.frames[len(t.frames)-1]
		p, base := f.fn.proto, f.base
		code, k, r := p.code, p.constants, t.stack[base:]
		end := base + p.registers // end is the top of the stack, except after a call with all results.
		for {
			in := code[f.pc]
			f.pc++
			if interrupt.Load() {
				s.interrupted()
			}
			switch in.op {
			case opMove:
				r[in.a] = fetch(r, k, in.b)
			case opNewCell:
				s.charge(cellBytes)
				r[in.a] = Value{ref: &cell{value: r[in.a]}}
			case opGetCell:
				r[in.a] = r[in.b].ref.(*cell).value
			case opSetCell:
				r[in.a].ref.(*cell).value = fetch(r, k, in.b)
			case opGetUpvalue:
				r[in.a] = f.fn.cells[in.b].value
			case opSetUpvalue:
				f.fn.cells[in.a].value = fetch(r, k, in.b)
			case opGetGlobal:
				v := s.Globals.Get(k[^in.b])
				if v.IsNil() {
					t.put(base+int(in.a), s.Index(s.Globals.Value(), k[^in.b]))
					continue reload
				}
				r[in.a] = v
			case opSetGlobal:
				s.setIndex(s.Globals.Value(), k[^in.b], fetch(r, k, in.c))
				continue reload
			case opGetIndex, opMethod:
				container, key := fetch(r, k, in.b), fetch(r, k, in.c)
				if in.op == opMethod {
					r[in.a+1] = container
				}
				if table, ok := container.ref.(*Table); ok {
					if v := table.Get(key); table.meta == nil || !v.IsNil() {
						r[in.a] = v
						continue
					}
				}
				t.put(base+int(in.a), s.Index(container, key))
				continue reload
			case opSetIndex:
				key, v := fetch(r, k, in.b), fetch(r, k, in.c)
				if table, ok := r[in.a].ref.(*Table); ok && table.meta == nil && !table.readOnly {
					*s.place(table, key) = v
					continue
				}
				s.setIndex(r[in.a], key, v)
				continue reload
			case opNewTable:
				r[in.a] = s.NewTable(int(in.b), int(in.c)).Value()
			case opSetList:
				s.setList(r[in.a].AsTable(), int(in.c), t.values(base+int(in.a)+1, in.b))
				t.top = end
			case opAdd, opSubtract, opMultiply, opDivide, opModulo, opPower:
				x, y := fetch(r, k, in.b), fetch(r, k, in.c)
				switch {
				case !x.isNumber() || !y.isNumber():
					t.put(base+int(in.a), s.arithmetic(in.op, x, y))
					continue reload
				case in.op == opAdd:
					r[in.a] = Number(x.num + y.num)
				default:
					r[in.a] = Number(arithmetic(in.op, x.num, y.num))
				}
			case opNegate:
				x := fetch(r, k, in.b)
				t.put(base+int(in.a), s.arithmetic(opNegate, x, x))
				continue reload
			case opNot:
				r[in.a] = Bool(!fetch(r, k, in.b).Truth())
			case opLength:
				r[in.a] = Int(s.length(fetch(r, k, in.b)))
			case opConcat:
				t.put(base+int(in.a), s.concat(base+int(in.b), base+int(in.c)))
				continue reload
			case opJump:
				f.pc = int(in.a)
			case opTest:
				if fetch(r, k, in.b).Truth() == in.when {
					f.pc = int(in.a)
				}
			case opEqual, opLess, opLessEqual:
				x, y := fetch(r, k, in.b), fetch(r, k, in.c)
				if x.isNumber() && y.isNumber() {
					if compareNumbers(in.op, x.num, y.num) == in.when {
						f.pc = int(in.a)
					}
					continue
				}
				if s.compare(in.op, x, y) == in.when {
					t.frames[len(t.frames)-1].pc = int(in.a)
				}
				continue reload
			case opCall, opTailCall:
				slot := base + int(in.a)
				if in.b != allResults {
					t.top = slot + 1 + int(in.b)
				}
				if in.op == opTailCall && s.tailCall(slot) || s.enter(slot, int(in.c)) {
					continue reload
				}
				if s.yielding {
					return
				}
				if in.c != allResults {
					t.top = end
				}
				continue reload
			case opReturn:
				from := base + int(in.a)
				wanted := f.wanted
				t.leave(from, len(t.values(from, in.b)))
				if len(t.frames) < depth {
					return
				}
				t.resumeCaller(wanted)
				continue reload
			case opForPrepare:
				s.prepareLoop(r[in.b : in.b+3])
				f.pc = int(in.a)
			case opForLoop:
				limit, step := r[in.b+1].num, r[in.b+2].num
				if i := r[in.b].num + step; step > 0 && i <= limit || !(step > 0) && limit <= i {
					r[in.b].num, r[in.b+3] = i, Number(i)
					f.pc = int(in.a)
				}
			case opIterate:
				more := s.iterate(base+int(in.b), int(in.c))
				t.top = end
				if more {
					t.frames[len(t.frames)-1].pc = int(in.a)
				}
				continue reload
			case opClosure:
				r[in.a] = s.newClosure(p.nested[in.b], f.fn, r)
			case opVarargs:
				s.copyVarargs(f, base+int(in.a), int(in.b))
				continue reload
			case opArgTable:
				table := s.NewTable(f.varargs, 1)
				r[in.a] = table.Value()
				copy(table.array, t.stack[base-f.varargs:])
				s.SetField(table, "n", Int(f.varargs))
			}
		}
	}
}

// put stores a value whose computation may have moved the stack.
func (t *thread) put(slot int, v Value) { t.stack[slot] = v }

// values returns n values of the stack, or all up to its top.
func (t *thread) values(from int, n int32) []Value {
	if n == allResults {
		return t.stack[from:t.top]
	}
	return t.stack[from : from+int(n)]
}

// resumeCaller restores the top of the stack for a Lua function whose call has returned.
func (t *thread) resumeCaller(wanted int) {
	if wanted != allResults {
		f := &t.frames[len(t.frames)-1]
		t.top = f.base + f.fn.proto.registers
	}
}

// tailCall replaces the running frame with a call, if that is of a Lua function.
func (s *State) tailCall(slot int) bool {
	t := s.thread
	fn, ok := t.stack[slot].ref.(*function)
	if !ok {
		fn = s.insertCallHandler(slot)
	}
	if fn.proto == nil {
		return false
	}
	last := len(t.frames) - 1
	old := t.frames[last]
	t.top = old.slot + copy(t.stack[old.slot:], t.stack[slot:t.top])
	t.frames = t.frames[:last]
	s.enter(old.slot, old.wanted)
	t.frames[last].tailCalls = old.tailCalls + 1
	return true
}

func (s *State) setList(t *Table, after int, items []Value) {
	if after+len(items) > len(t.array) {
		s.resize(t, after+len(items), len(t.slots))
	}
	copy(t.array[after:], items)
}

// prepareLoop converts the start, limit and step of a numeric loop, and takes one step back.
func (s *State) prepareLoop(control []Value) {
	for i, what := range [...]string{"initial value", "limit", "step"} {
		f, ok := control[i].ToNumber()
		if !ok {
			s.fail("'for' " + what + " must be a number")
		}
		control[i] = Number(f)
	}
	control[0].num -= control[2].num
}

// iterate calls the iterator of a generic loop, and reports whether the loop goes on.
func (s *State) iterate(control, variables int) bool {
	t := s.thread
	r := t.stack[control:]
	fn, _ := r[0].ref.(*function)
	table := r[1].AsTable()
	direct := fn != nil && table != nil && variables <= 2
	switch {
	case direct && fn.iterator == iteratesArray && table.element(r[2]) != nil:
		r[3] = Number(r[2].num + 1)
		r[4] = table.Get(r[3])
		if r[4].IsNil() {
			return false
		}
	case direct && fn.iterator == iteratesPairs && table.positionAfter(r[2]) >= 0:
		r[3], r[4] = s.next(table, r[2])
	default:
		copy(r[3:6], r)
		t.top = control + 6
		s.call(control+3, variables)
		r = t.stack[control:]
	}
	r[2] = r[3]
	return !r[3].IsNil()
}

func (s *State) newClosure(p *prototype, maker *function, registers []Value) Value {
	s.charge(functionBytes + len(p.captures)*pointerBytes)
	var fn *function
	if n := len(p.captures); n > 0 && n <= 2 { // Most closures are this small, and need only one allocation.
		o := new(struct {
			function
			few [2]*cell
		})
		fn, o.cells = &o.function, o.few[:n]
	} else {
		fn = &function{cells: make([]*cell, n)}
	}
	fn.object, fn.proto = s.newObject(), p
	for i, c := range p.captures {
		if c.inRegister {
			fn.cells[i] = registers[c.index].ref.(*cell)
		} else {
			fn.cells[i] = maker.cells[c.index]
		}
	}
	return Value{ref: fn}
}

func (s *State) copyVarargs(f *frame, to, wanted int) {
	t := s.thread
	if wanted == allResults {
		wanted = f.varargs
		if to+wanted > len(t.stack) {
			s.growStack(t, to+wanted)
		}
		t.top = to + wanted
	}
	n := copy(t.stack[to:to+wanted], t.stack[f.base-f.varargs:f.base])
	clear(t.stack[to+n : to+wanted])
}
