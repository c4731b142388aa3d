package lua

import (
	"fmt"
	"slices"
)

// Compile translates source code, using at most memoryLimit bytes. Messages show a name that begins
// with @ without that character. The error is a *SyntaxError, ErrMemory or ErrInternal.
//
// Unlike loadstring, it accepts a line break before the arguments of a call, and takes decimal
// escapes modulo 256. Stored code may rely on that.
func Compile(source, name string, memoryLimit int) (*Chunk, error) {
	return compileWithin(source, &Chunk{name: name, lenient: true}, memoryLimit)
}

// CompilePrivate is Compile for a chunk that only one state may load. It counts against that
// state's limit for as long as one of its functions is reachable.
func CompilePrivate(source, name string, memoryLimit int) (*Chunk, error) {
	return compileWithin(source, &Chunk{name: name, lenient: true, private: true}, memoryLimit)
}

func compileWithin(source string, chunk *Chunk, memoryLimit int) (_ *Chunk, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case abort:
			err = p.cause
		default:
			err = fmt.Errorf("%w: %v", ErrInternal, p)
		}
	}()
	return compile(source, chunk, func(bytes int) {
		memoryLimit -= bytes
		if memoryLimit < 0 {
			panic(abort{ErrMemory})
		}
	})
}

// compile fills in a chunk. It calls charge before it allocates, and at least once for each token.
func compile(source string, chunk *Chunk, charge func(bytes int)) (_ *Chunk, err error) {
	defer func() {
		switch p := recover().(type) {
		case nil:
		case *SyntaxError:
			err = p
		default:
			panic(p)
		}
	}()
	p := parser{lexer: lexer{source: source, name: chunk.name, line: 1, lenient: chunk.lenient}, shared: !chunk.private}
	p.charge = func(bytes int) {
		charge(bytes)
		chunk.bytes += bytes
	}
	chunk.main = compileFunction(p.parseChunk(), chunk, &p.lexer, 0)
	chunk.bytes -= p.tokens * treeBytes
	return chunk, nil
}

// compiler translates one function. Registers are allocated like a stack: local variables first,
// then temporary values.
type compiler struct {
	proto     *prototype
	syntax    *functionSyntax
	lexer     *lexer // The lexer reports errors.
	constants map[Value]int
	free      int // free is the first unused register.
	line      int32
	loopEnd   *label
	depth     int
}

func compileFunction(f *functionSyntax, chunk *Chunk, l *lexer, depth int) *prototype {
	p := &prototype{chunk: chunk, parameters: len(f.parameters), variadic: f.variadic}
	c := compiler{proto: p, syntax: f, lexer: l, constants: make(map[Value]int), line: int32(max(f.line, 1)), depth: depth}
	c.bind(f.parameters, c.allocate(len(f.parameters)))
	if f.argTable != nil && f.argTable.used {
		r := c.allocate(1)
		if f.usesDots {
			c.emit(opMove, r, c.constant(Value{}), 0)
		} else {
			c.emit(opArgTable, r, 0, 0)
		}
		c.bind([]*local{f.argTable}, r)
	}
	c.block(f.body)
	c.emit(opReturn, 0, 0, 0)
	return p
}

func (c *compiler) emit(op opcode, a, b, operandC int) {
	c.proto.code = append(c.proto.code, instruction{op: op, a: int32(a), b: int32(b), c: int32(operandC)})
	c.proto.lines = append(c.proto.lines, c.line)
}

// jump emits an instruction whose operand a is a label.
func (c *compiler) jump(op opcode, when bool, to *label, b, operandC int) {
	pc := len(c.proto.code)
	c.emit(op, to.pc, b, operandC)
	c.proto.code[pc].when = when
	if !to.placed {
		to.waiting = append(to.waiting, pc)
	}
}

func (c *compiler) goTo(to *label) { c.jump(opJump, false, to, 0, 0) }

func (c *compiler) place(l *label) *label {
	l.placed, l.pc = true, len(c.proto.code)
	for _, pc := range l.waiting {
		c.proto.code[pc].a = int32(l.pc)
	}
	return l
}

// allocate returns the first of n new registers.
func (c *compiler) allocate(n int) int {
	c.free += n
	c.proto.registers = max(c.proto.registers, c.free)
	return c.free - n
}

// constant returns the operand for a value.
func (c *compiler) constant(v Value) int {
	i, ok := c.constants[v]
	if !ok {
		i = len(c.proto.constants)
		c.constants[v] = i
		c.proto.constants = append(c.proto.constants, v)
	}
	return ^i
}

// bind turns the registers from first on, which have their values, into local variables.
func (c *compiler) bind(locals []*local, first int) {
	for i, v := range locals {
		v.register = first + i
		if v.captured {
			c.emit(opNewCell, v.register, 0, 0)
		}
	}
}

func (c *compiler) block(list []*statement) {
	free := c.free
	for _, st := range list {
		c.statement(st)
	}
	c.free = free
}

func (c *compiler) statement(st *statement) {
	first := c.free
	switch st.kind {
	case statementLocal:
		c.pushAdjusted(st.values, len(st.locals))
		c.bind(st.locals, first)
		return
	case statementLocalFunction:
		c.pushAdjusted(nil, 1)
		c.bind(st.locals, first)
		c.assign(&expr{kind: exprLocal, local: st.locals[0]}, st.values[0], c.line)
		c.free = first + 1
		return
	case statementCall:
		c.pushMultiple(st.values[0], 0)
	case statementAssign:
		if len(st.targets) == 1 && len(st.values) == 1 {
			c.assign(st.targets[0], st.values[0], st.line)
		} else {
			c.assignMany(st)
		}
	case statementDo:
		c.block(st.body)
	case statementIf:
		c.ifStatement(st)
	case statementWhile, statementRepeat, statementNumericFor, statementGenericFor:
		outer := c.loopEnd
		c.loopEnd = &label{}
		c.loop(st)
		c.place(c.loopEnd)
		c.loopEnd = outer
	case statementReturn:
		n := c.pushAll(st.values)
		if len(st.values) == 1 && st.values[0].kind == exprCall {
			c.proto.code[len(c.proto.code)-1].op = opTailCall
		}
		c.emit(opReturn, first, n, 0)
	case statementBreak:
		c.goTo(c.loopEnd)
	case statementGoto:
		c.goTo(st.label)
	case statementLabel:
		c.place(st.label)
	}
	c.free = first
}

func (c *compiler) ifStatement(st *statement) {
	var end label
	for i, condition := range st.values {
		var next label
		c.branch(condition, false, &next)
		c.block(st.branches[i])
		if i < len(st.values)-1 || len(st.body) > 0 {
			c.goTo(&end)
		}
		c.place(&next)
	}
	c.block(st.body)
	c.place(&end)
}

func (c *compiler) loop(st *statement) {
	var start, step label
	switch st.kind {
	case statementWhile:
		c.place(&start)
		c.branch(st.values[0], false, c.loopEnd)
		c.block(st.body)
		c.goTo(&start)
		return
	case statementRepeat:
		c.place(&start)
		for _, inner := range st.body { // the condition sees their variables
			c.statement(inner)
		}
		c.branch(st.values[0], false, &start)
		return
	}
	control := c.free
	c.pushAdjusted(st.values, 3)
	c.line = st.line
	if st.kind == statementNumericFor {
		c.jump(opForPrepare, false, &step, control, 0)
	} else {
		c.goTo(&step)
	}
	c.place(&start)
	c.bind(st.locals, c.allocate(len(st.locals)))
	c.block(st.body)
	c.place(&step)
	c.line = st.line
	if st.kind == statementNumericFor {
		c.jump(opForLoop, false, &start, control, 0)
		return
	}
	c.allocate(3) // The call of the iterator uses these registers.
	c.jump(opIterate, false, &start, control, len(st.locals))
	c.nameOperand(0, variable{"local", "(for generator)"})
}

// target is the left side of an assignment, with its table and key evaluated.
type target struct {
	*expr
	table, key operand
}

// prepareTarget evaluates the table and key of a target. Local variables among them are copied if
// the statement assigns to them too.
func (c *compiler) prepareTarget(e *expr, all []*expr) target {
	if e.kind != exprIndex {
		return target{expr: e}
	}
	evaluate := func(part *expr, mustBeRegister bool) operand {
		inner := withoutParens(part)
		assigned := inner.kind == exprLocal && slices.ContainsFunc(all, func(t *expr) bool { return t.local == inner.local })
		if assigned || mustBeRegister && inner.kind == exprConstant {
			return operand{index: c.push(part)}
		}
		return c.evaluate(part)
	}
	return target{e, evaluate(e.left, true), evaluate(e.right, false)}
}

func (c *compiler) store(t target, value int, line int32) {
	switch c.line = line; {
	case t.kind == exprIndex:
		c.emit(opSetIndex, c.read(t.table), c.read(t.key), value)
		c.nameOperands(t.left)
	case t.kind == exprGlobal:
		c.emit(opSetGlobal, 0, c.constant(t.value), value)
	case t.kind == exprUpvalue:
		c.emit(opSetUpvalue, int(t.index), value, 0)
	case t.local.captured:
		c.emit(opSetCell, t.local.register, value, 0)
	default:
		c.emit(opMove, t.local.register, value, 0)
	}
}

func (c *compiler) assign(to, value *expr, line int32) {
	if to.kind == exprLocal && !to.local.captured && writesOnce(value) {
		c.compute(value, to.local.register, false)
		return
	}
	t := c.prepareTarget(to, nil)
	c.store(t, c.read(c.evaluate(value)), line)
}

// assignMany evaluates all expressions before it assigns, from right to left.
func (c *compiler) assignMany(st *statement) {
	targets := make([]target, len(st.targets))
	for i, e := range st.targets {
		targets[i] = c.prepareTarget(e, st.targets)
	}
	first := c.free
	c.pushAdjusted(st.values, len(targets))
	for i, t := range slices.Backward(targets) {
		c.store(t, first+i, st.line)
	}
}
