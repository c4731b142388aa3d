package lua

// This file defines the syntax tree, in which names are already resolved. The comment on each kind shows the fields
// that it uses.

type exprKind uint8

const (
	exprConstant exprKind = iota // value
	exprVarargs
	exprLocal    // local
	exprUpvalue  // local, index
	exprGlobal   // value is the name
	exprIndex    // left[right]
	exprCall     // left(list), or left:right(list)
	exprFunction // function
	exprTable    // list has a key and a value for each field; the key of a list item is nil
	exprParens   // (left)
	exprUnary    // op left
	exprArith    // left op right
	exprCompare  // left op right, unless swapped or negated
	exprConcat   // left .. right
	exprAnd
	exprOr
)

type expr struct {
	kind             exprKind
	op               opcode
	swapped, negated bool
	line             int32
	index            int32
	value            Value
	left, right      *expr
	list             []*expr
	local            *local
	function         *functionSyntax
}

// multiple reports whether an expression has any number of values at the end of a list.
func (e *expr) multiple() bool { return e.kind == exprCall || e.kind == exprVarargs }

func (e *expr) isNumeral() bool { return e.kind == exprConstant && e.value.isNumber() }

type local struct {
	name     string
	owner    *functionSyntax
	shadows  *local // shadows is the variable of the same name that this one hides.
	used     bool
	captured bool
	register int
}

type functionSyntax struct {
	outer      *functionSyntax
	line       int
	parameters []*local
	variadic   bool
	argTable   *local // argTable is the variable "arg" of a variadic function.
	usesDots   bool
	upvalues   []*local
	body       []*statement
	jumps      int // jumps counts gotos and labels.
}

type statementKind uint8

const (
	statementCall          statementKind = iota // values[0]
	statementLocal                              // local locals = values
	statementLocalFunction                      // local function locals[0] values[0]
	statementAssign                             // targets = values
	statementDo                                 // do body end
	statementIf                                 // values are the conditions of branches; body is the else
	statementWhile                              // while values[0] do body end
	statementRepeat                             // repeat body until values[0]
	statementNumericFor                         // for locals[0] = values do body end
	statementGenericFor                         // for locals in values do body end
	statementReturn                             // return values
	statementBreak
	statementGoto  // goto label
	statementLabel // ::label::
)

type statement struct {
	kind     statementKind
	line     int32
	locals   []*local
	targets  []*expr
	values   []*expr
	body     []*statement
	branches [][]*statement
	label    *label
}

// label is a place in the code that jumps lead to.
type label struct {
	placed  bool
	pc      int
	waiting []int // waiting lists the jumps emitted before the label was placed.
}
