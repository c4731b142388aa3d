package lua

import (
	"cmp"
	"slices"
)

type opcode uint8

// In these descriptions a, b and c are registers, and B and C are registers or constants.
const (
	opMove       opcode = iota // a = B
	opNewCell                  // a = a cell that holds a
	opGetCell                  // a = the content of cell b
	opSetCell                  // the content of cell a = B
	opGetUpvalue               // a = upvalue number b
	opSetUpvalue               // upvalue number a = B
	opGetGlobal                // a = the global named B
	opSetGlobal                // the global named B = C
	opGetIndex                 // a = B[C]
	opSetIndex                 // a[B] = C
	opMethod                   // a, a+1 = B[C], B
	opNewTable                 // a = a table for b elements and c keys
	opSetList                  // a[c+1], ... = the b values above a
	opAdd                      // a = B + C, and so on
	opSubtract
	opMultiply
	opDivide
	opModulo
	opPower
	opNegate     // a = -B
	opNot        // a = not B
	opLength     // a = #B
	opConcat     // a = b .. (all between) .. c
	opJump       // go to a
	opTest       // go to a if the truth of B is when
	opEqual      // go to a if (B == C) is when
	opLess       // go to a if (B < C) is when
	opLessEqual  // go to a if (B <= C) is when
	opCall       // c values from a on = a(the b values above a)
	opTailCall   // return a(the b values above a); an opReturn follows for native functions
	opReturn     // return b values from a on
	opForPrepare // check start b, limit b+1 and step b+2, and go to a
	opForLoop    // step b; within the limit, b+3 = b and go to a
	opIterate    // c values from b+3 on = b(b+1, b+2); unless the first is nil, b+2 = it and go to a
	opClosure    // a = a closure of nested function b
	opVarargs    // b values from a on = ...
	opArgTable   // a = {n = select('#', ...), ...}
)

// instruction is an operation with its operands. A negative operand ^i is constant i. A count of
// allResults means all values up to the top of the stack.
type instruction struct {
	op      opcode
	when    bool
	a, b, c int32
}

// Chunk is compiled source code.
type Chunk struct {
	name    string
	main    *prototype
	lenient bool
	// A private chunk belongs to one state, and counts against its limit.
	private bool
	bytes   int
	mark    uint32
}

// Size returns about how many bytes the code takes.
func (c *Chunk) Size() int { return c.bytes }

// prototype is the code of a function.
type prototype struct {
	chunk      *Chunk
	code       []instruction
	lines      []int32
	constants  []Value
	nested     []*prototype
	captures   []capture
	names      []namedOperand // names is sorted by instruction.
	parameters int
	registers  int
	variadic   bool
}

// capture says where a new closure finds a cell: in a register or among the upvalues of the enclosing function.
type capture struct {
	inRegister bool
	index      int
}

// variable is how an error message names a value.
type variable struct{ kind, name string }

type namedOperand struct {
	pc, operand int32
	variable
}

func (p *prototype) operandName(pc, operand int) variable {
	i, found := slices.BinarySearchFunc(p.names, pc, func(n namedOperand, pc int) int {
		return cmp.Or(int(n.pc)-pc, int(n.operand)-operand)
	})
	if !found {
		return variable{}
	}
	return p.names[i].variable
}
