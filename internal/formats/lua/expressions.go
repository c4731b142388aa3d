package lua

import (
	"math/bits"
	"slices"
)

const (
	// maxTreeDepth limits the depth of the tree, to which chains such as a+b+c add too.
	maxTreeDepth = 20000
	// listBatch is how many list items of a constructor are stored by one instruction.
	listBatch = 50
)

func (c *compiler) descend(e *expr) {
	c.depth++
	if c.depth > maxTreeDepth {
		c.lexer.line = int(e.line)
		c.lexer.fail("chunk has too many syntax levels")
	}
}

// withoutParens removes parentheses, unless they cut a list of values to one.
func withoutParens(e *expr) *expr {
	if e.kind == exprParens && !e.left.multiple() {
		return e.left
	}
	return e
}

// writesOnce reports whether only the last instruction of an expression writes its result, so that
// it can be computed into a variable that it reads.
func writesOnce(e *expr) bool {
	switch withoutParens(e).kind {
	case exprConstant, exprLocal, exprUpvalue, exprGlobal, exprIndex, exprUnary, exprArith, exprConcat:
		return true
	}
	return false
}

// operand is an evaluated expression. A local variable is read only by the operation that uses it,
// so in a + f() it has the value that f leaves in it.
type operand struct {
	index  int
	inCell bool
}

func (c *compiler) evaluate(e *expr) operand {
	switch e = withoutParens(e); e.kind {
	case exprConstant:
		return operand{index: c.constant(e.value)}
	case exprLocal:
		return operand{e.local.register, e.local.captured}
	}
	return operand{index: c.push(e)}
}

// read returns the register or constant of an operand.
func (c *compiler) read(o operand) int {
	if !o.inCell {
		return o.index
	}
	r := c.allocate(1)
	c.emit(opGetCell, r, o.index, 0)
	return r
}

// operands evaluates both sides of an operation.
func (c *compiler) operands(e *expr) (left, right int) {
	l := c.evaluate(e.left)
	r := c.evaluate(e.right)
	c.line = e.line
	return c.read(l), c.read(r)
}

// push computes one value into a new register.
func (c *compiler) push(e *expr) int {
	r := c.allocate(1)
	c.compute(e, r, true)
	return r
}

// pushMultiple computes n values of a call or of ... into new registers.
func (c *compiler) pushMultiple(e *expr, n int) {
	first := c.free
	if e.kind == exprVarargs {
		c.emit(opVarargs, first, n, 0)
	} else {
		c.call(e, n)
	}
	c.free = first
	c.allocate(max(n, 0))
}

// pushAll computes a list into new registers, and returns its length or allResults.
func (c *compiler) pushAll(list []*expr) int {
	for i, e := range list {
		if i == len(list)-1 && e.multiple() {
			c.pushMultiple(e, allResults)
			return allResults
		}
		c.push(e)
	}
	return len(list)
}

// pushAdjusted computes a list into exactly n new registers.
func (c *compiler) pushAdjusted(list []*expr, n int) {
	end := c.free + n
	for i, e := range list {
		if i == len(list)-1 && e.multiple() {
			c.pushMultiple(e, max(end-c.free, 0))
		} else {
			c.push(e)
		}
	}
	for c.free < end {
		c.emit(opMove, c.allocate(1), c.constant(Value{}), 0)
	}
	c.free = end
}

// compute puts the value of an expression into a register. That is the last one allocated if fresh
// is set, and then it is free for intermediate results. Otherwise writesOnce must hold.
func (c *compiler) compute(e *expr, to int, fresh bool) {
	c.descend(e)
	free := c.free
	if fresh {
		c.free = to
	}
	switch e.kind {
	case exprConstant:
		c.emit(opMove, to, c.constant(e.value), 0)
	case exprLocal:
		if e.local.captured {
			c.emit(opGetCell, to, e.local.register, 0)
		} else {
			c.emit(opMove, to, e.local.register, 0)
		}
	case exprUpvalue:
		c.emit(opGetUpvalue, to, int(e.index), 0)
	case exprGlobal:
		c.line = e.line
		c.emit(opGetGlobal, to, c.constant(e.value), 0)
	case exprParens:
		c.free = free
		c.compute(e.left, to, fresh)
	case exprCall, exprVarargs:
		c.pushMultiple(e, 1)
	case exprFunction:
		c.closure(e.function, to)
	case exprTable:
		c.constructor(e)
	case exprIndex:
		table, key := c.operands(e)
		c.emit(opGetIndex, to, table, key)
		c.nameOperands(e.left)
	case exprArith:
		left, right := c.operands(e)
		c.emit(e.op, to, left, right)
		c.nameOperands(e.left, e.right)
	case exprUnary:
		value := c.read(c.evaluate(e.left))
		c.line = e.line
		c.emit(e.op, to, value, 0)
		c.nameOperands(e.left)
	case exprConcat:
		c.concat(e, to)
	case exprCompare:
		var isTrue, end label
		c.branch(e, true, &isTrue)
		c.emit(opMove, to, c.constant(Bool(false)), 0)
		c.goTo(&end)
		c.place(&isTrue)
		c.emit(opMove, to, c.constant(Bool(true)), 0)
		c.place(&end)
	case exprAnd, exprOr:
		var end label
		c.jump(opTest, e.kind == exprOr, &end, c.push(e.left), 0)
		c.compute(e.right, to, true)
		c.place(&end)
	}
	c.free = free
	c.depth--
}

// branch jumps to a label if the truth of an expression is when.
func (c *compiler) branch(e *expr, when bool, to *label) {
	c.descend(e)
	free := c.free
	switch e = withoutParens(e); {
	case e.kind == exprConstant:
		if e.value.Truth() == when {
			c.goTo(to)
		}
	case e.kind == exprUnary && e.op == opNot:
		c.branch(e.left, !when, to)
	case e.kind == exprCompare:
		left, right := c.operands(e)
		if e.swapped {
			left, right = right, left
		}
		c.jump(e.op, when != e.negated, to, left, right)
	case e.kind == exprOr && when, e.kind == exprAnd && !when:
		c.branch(e.left, when, to)
		c.branch(e.right, when, to)
	case e.kind == exprOr, e.kind == exprAnd:
		var decided label
		c.branch(e.left, !when, &decided)
		c.branch(e.right, when, to)
		c.place(&decided)
	default:
		c.jump(opTest, when, to, c.read(c.evaluate(e)), 0)
	}
	c.free = free
	c.depth--
}

func (c *compiler) call(e *expr, results int) {
	slot, name, args := c.free, describe(e.left), 0
	if e.right == nil {
		c.push(e.left)
	} else {
		receiver := c.read(c.evaluate(e.left))
		c.line, c.free = e.right.line, slot
		c.emit(opMethod, c.allocate(2), receiver, c.constant(e.right.value))
		c.nameOperands(e.left)
		name, args = variable{"method", e.right.value.String()}, 1
	}
	if n := c.pushAll(e.list); n == allResults {
		args = allResults
	} else {
		args += n
	}
	c.line = e.line
	c.emit(opCall, slot, args, results)
	c.nameOperand(0, name)
}

func (c *compiler) concat(e *expr, to int) {
	var parts []*expr
	rest := e
	for ; rest.kind == exprConcat; rest = withoutParens(rest.right) {
		parts = append(parts, rest.left)
	}
	parts = append(parts, rest)
	first := c.free
	for _, part := range parts {
		c.push(part)
	}
	c.line = e.line
	c.emit(opConcat, to, first, c.free-1)
	c.nameOperands(parts...)
}

func (c *compiler) closure(f *functionSyntax, to int) {
	p := compileFunction(f, c.proto.chunk, c.lexer, c.depth)
	for _, v := range f.upvalues {
		if v.owner == c.syntax {
			p.captures = append(p.captures, capture{true, v.register})
		} else {
			p.captures = append(p.captures, capture{false, slices.Index(c.syntax.upvalues, v)})
		}
	}
	c.emit(opClosure, to, len(c.proto.nested), 0)
	c.proto.nested = append(c.proto.nested, p)
}

// constructor builds a table in a new register.
func (c *compiler) constructor(e *expr) {
	table, pc := c.allocate(1), len(c.proto.code)
	c.emit(opNewTable, table, 0, 0)
	items, stored, keys := 0, 0, 0
	flush := func(n int) {
		c.emit(opSetList, table, n, stored)
		stored, c.free = items, table+1
	}
	for i := 0; i < len(e.list); i += 2 {
		if items-stored == listBatch {
			flush(listBatch)
		}
		switch key, value := e.list[i], e.list[i+1]; {
		case key != nil:
			free := c.free
			k, v := c.operands(&expr{left: key, right: value, line: value.line})
			c.emit(opSetIndex, table, k, v)
			c.free = free
			keys++
		case i == len(e.list)-2 && value.multiple():
			c.pushMultiple(value, allResults)
			flush(allResults)
		default:
			c.push(value)
			items++
		}
	}
	if items > stored {
		flush(items - stored)
	}
	c.proto.code[pc].b, c.proto.code[pc].c = int32(roundSize(items)), int32(roundSize(keys))
}

// roundSize rounds up to four significant bits. The size of a constructor's array decides which
// border the length operator finds.
func roundSize(n int) int {
	shift := max(bits.Len(uint(n))-4, 0)
	return (n + 1<<shift - 1) >> shift << shift
}

// describe returns how error messages name the value of an expression.
func describe(e *expr) variable {
	switch e = withoutParens(e); e.kind {
	case exprLocal:
		return variable{"local", e.local.name}
	case exprUpvalue:
		return variable{"upvalue", e.local.name}
	case exprGlobal:
		return variable{"global", e.value.String()}
	case exprIndex:
		if key := withoutParens(e.right); key.kind == exprConstant && key.value.Type() == TypeString {
			return variable{"field", key.value.String()}
		}
		return variable{"field", "?"}
	case exprAnd, exprOr:
		if reachesRight(e, 0) {
			return describe(e.right)
		}
	}
	return variable{}
}

// Lua names the value of an "and" or "or" by its right side, if that is reached when every test
// on the way jumps. A constant that cannot jump has no test.

// maxNamedDepth is how deep a condition is followed for a name.
const maxNamedDepth = 200

// reachesRight reports whether the path on which every test jumps leads to the right side of an "and" or "or".
func reachesRight(e *expr, depth int) bool {
	if depth > maxNamedDepth {
		return false
	}
	leavesOn := e.kind == exprOr
	return truthOnJumps(e.left, leavesOn, depth+1) != leavesOn
}

// truthOnJumps returns the truth of a condition when every test jumps, given that its last test jumps on jumpsOn.
func truthOnJumps(e *expr, jumpsOn bool, depth int) bool {
	switch e = withoutParens(e); {
	case e.kind == exprConstant:
		return e.value.Truth()
	case e.kind == exprUnary && e.op == opNot:
		return !truthOnJumps(e.left, !jumpsOn, depth+1)
	case e.kind != exprAnd && e.kind != exprOr:
		return jumpsOn
	case reachesRight(e, depth):
		return truthOnJumps(e.right, jumpsOn, depth+1)
	}
	return e.kind == exprOr
}

// nameOperands records the names of the last instruction's operands.
func (c *compiler) nameOperands(operands ...*expr) {
	for i, e := range operands {
		c.nameOperand(i, describe(e))
	}
}

func (c *compiler) nameOperand(i int, v variable) {
	if v.kind != "" {
		c.proto.names = append(c.proto.names, namedOperand{int32(len(c.proto.code) - 1), int32(i), v})
	}
}
