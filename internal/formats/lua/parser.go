package lua

import (
	"fmt"
	"math"
)

// maxSyntaxDepth limits blocks and expressions inside one another.
const maxSyntaxDepth = 4000

// parser builds the syntax tree by recursive descent. Beyond Lua 5.1 it accepts goto, labels and
// empty statements, which stored function libraries may contain.
type parser struct {
	lexer
	token    token
	ahead    token // ahead is the lookahead token, if its kind is not empty.
	lastLine int   // lastLine is the line of the previous token.
	depth    int
	function *functionSyntax
	scope    *scope
	visible  map[string]*local
	strings  map[string]Value
	shared   bool // several states may run the chunk
}

func (p *parser) parseChunk() *functionSyntax {
	p.visible, p.strings = make(map[string]*local), make(map[string]Value)
	p.function, p.scope = &functionSyntax{variadic: true}, &scope{}
	p.advance()
	p.function.body = p.statements()
	p.expect(tokenEnd)
	p.closeScope()
	return p.function
}

func (p *parser) advance() {
	p.lastLine = p.line
	if p.ahead.kind != "" {
		p.token, p.ahead = p.ahead, token{}
	} else {
		p.token = p.scan()
	}
}

func (p *parser) lookAhead() string {
	if p.ahead.kind == "" {
		p.ahead = p.scan()
	}
	return p.ahead.kind
}

func (p *parser) failHere(message string) {
	if p.token.kind == "\x00" {
		p.fail(message)
	}
	p.failNear(message, p.token.spelling())
}

func (p *parser) accept(kind string) bool {
	if p.token.kind != kind {
		return false
	}
	p.advance()
	return true
}

func (p *parser) expect(kind string) {
	if !p.accept(kind) {
		p.failHere("'" + kind + "' expected")
	}
}

// expectClosing expects the token that closes what was opened at a line.
func (p *parser) expectClosing(kind, opening string, line int) {
	if p.token.kind != kind && line != p.line {
		p.failHere(fmt.Sprintf("'%s' expected (to close '%s' at line %d)", kind, opening, line))
	}
	p.expect(kind)
}

func (p *parser) identifier() string {
	name := p.token.text
	p.expect(tokenName)
	return name
}

func (p *parser) descend() {
	p.depth++
	if p.depth > maxSyntaxDepth {
		p.fail("chunk has too many syntax levels")
	}
}

// node returns an expression that ends with the last token.
func (p *parser) node(e expr) *expr {
	e.line = int32(p.lastLine)
	return &e
}

func (p *parser) constant(v Value) *expr { return p.node(expr{kind: exprConstant, value: v}) }

// stringConstant returns the same object for equal strings, which makes comparing them quick.
func (p *parser) stringConstant(text string) Value {
	v, ok := p.strings[text]
	if !ok {
		v = Constant(text)
		v.ref.(*str).shared = p.shared
		p.strings[text] = v
	}
	return v
}

func (p *parser) atBlockEnd() bool {
	switch p.token.kind {
	case "else", "elseif", "end", "until", tokenEnd:
		return true
	}
	return false
}

func (p *parser) statements() (list []*statement) {
	p.descend()
	for !p.atBlockEnd() {
		if p.accept(";") {
			continue
		}
		st := p.statement()
		list = append(list, st)
		if st.kind == statementReturn || st.kind == statementBreak {
			p.accept(";")
			break
		}
	}
	p.depth--
	return list
}

func (p *parser) block(loop bool) []*statement {
	p.openScope(loop)
	list := p.statements()
	p.closeScope()
	return list
}

func (p *parser) statement() *statement {
	line := p.line
	switch {
	case p.accept("if"):
		return p.ifStatement(line)
	case p.accept("while"):
		st := &statement{kind: statementWhile, values: []*expr{p.expression()}}
		p.expect("do")
		st.body = p.block(true)
		p.expectClosing("end", "while", line)
		return st
	case p.accept("do"):
		st := &statement{kind: statementDo, body: p.block(false)}
		p.expectClosing("end", "do", line)
		return st
	case p.accept("for"):
		return p.forStatement(line)
	case p.accept("repeat"):
		p.openScope(true)
		st := &statement{kind: statementRepeat, body: p.statements()}
		p.expectClosing("until", "repeat", line)
		st.values = []*expr{p.expression()}
		p.closeScope()
		return st
	case p.accept("function"):
		return p.functionStatement(line)
	case p.accept("local"):
		return p.localStatement()
	case p.accept("return"):
		st := &statement{kind: statementReturn}
		if !p.atBlockEnd() && p.token.kind != ";" {
			st.values = p.expressions()
		}
		return st
	case p.accept("break"):
		if !p.scope.inLoop {
			p.failHere("no loop to break")
		}
		return &statement{kind: statementBreak}
	case p.token.kind == tokenName && p.token.text == "goto" && p.lookAhead() == tokenName:
		p.advance()
		p.countJump()
		st := &statement{kind: statementGoto}
		p.addGoto(p.identifier(), st)
		return st
	case p.token.kind == ":" && p.peek(0) == ':':
		return p.labelStatement()
	}
	return p.callOrAssignment()
}

func (p *parser) labelStatement() *statement {
	p.countJump()
	p.expect(":")
	p.expect(":")
	name := p.identifier()
	p.expect(":")
	p.expect(":")
	p.accept(";")
	return &statement{kind: statementLabel, label: p.addLabel(name, p.atBlockEnd() && p.token.kind != "until")}
}

func (p *parser) ifStatement(line int) *statement {
	st := &statement{kind: statementIf}
	for more := true; more; more = p.accept("elseif") {
		st.values = append(st.values, p.expression())
		p.expect("then")
		st.branches = append(st.branches, p.block(false))
	}
	if p.accept("else") {
		st.body = p.block(false)
	}
	p.expectClosing("end", "if", line)
	return st
}

func (p *parser) forStatement(line int) *statement {
	st, names := &statement{kind: statementGenericFor}, []string{p.identifier()}
	switch p.token.kind {
	case "=":
		p.advance()
		st.kind, st.values = statementNumericFor, []*expr{p.expression()}
		p.expect(",")
		st.values = append(st.values, p.expression())
		if p.accept(",") {
			st.values = append(st.values, p.expression())
		} else {
			st.values = append(st.values, p.constant(Int(1)))
		}
		st.line = int32(p.line)
	case ",", "in":
		for p.accept(",") {
			names = append(names, p.identifier())
		}
		p.expect("in")
		st.line = int32(p.line)
		st.values = p.expressions()
	default:
		p.failHere("'=' or 'in' expected")
	}
	p.expect("do")
	p.openScope(true)
	st.locals = p.declare(names...)
	st.body = p.statements()
	p.closeScope()
	p.expectClosing("end", "for", line)
	return st
}

func (p *parser) functionStatement(line int) *statement {
	target, method := p.resolve(p.identifier()), false
	for !method && (p.token.kind == "." || p.token.kind == ":") {
		method = p.token.kind == ":"
		target = p.field(target)
	}
	return &statement{kind: statementAssign, line: int32(line), targets: []*expr{target}, values: []*expr{p.functionBody(method, line)}}
}

func (p *parser) localStatement() *statement {
	if p.accept("function") {
		st := &statement{kind: statementLocalFunction, locals: p.declare(p.identifier())}
		st.values = []*expr{p.functionBody(false, p.line)}
		return st
	}
	st, names := &statement{kind: statementLocal}, []string{p.identifier()}
	for p.accept(",") {
		names = append(names, p.identifier())
	}
	if p.accept("=") {
		st.values = p.expressions()
	}
	st.locals = p.declare(names...)
	return st
}

func (p *parser) callOrAssignment() *statement {
	e := p.suffixed()
	if e.kind == exprCall {
		return &statement{kind: statementCall, values: []*expr{e}}
	}
	st := &statement{kind: statementAssign}
	for {
		if e.kind != exprLocal && e.kind != exprUpvalue && e.kind != exprGlobal && e.kind != exprIndex {
			p.failHere("syntax error")
		}
		st.targets = append(st.targets, e)
		if len(st.targets) > maxLocals {
			p.failLimit(p.function, maxLocals, "variables in assignment")
		}
		if !p.accept(",") {
			break
		}
		e = p.suffixed()
	}
	p.expect("=")
	st.values = p.expressions()
	st.line = int32(p.lastLine)
	return st
}

func (p *parser) functionBody(method bool, line int) *expr {
	f, outerScope := &functionSyntax{outer: p.function, line: line}, p.scope
	p.function, p.scope = f, &scope{}
	var names []string
	if method {
		names = append(names, "self")
	}
	p.expect("(")
	for more := p.token.kind != ")"; more; more = !f.variadic && p.accept(",") {
		if p.token.kind == tokenName {
			names = append(names, p.identifier())
		} else if p.accept("...") {
			f.variadic = true
		} else {
			p.failHere("<name> or '...' expected")
		}
	}
	f.parameters = p.declare(names...)
	if f.variadic {
		f.argTable = p.declare("arg")[0]
	}
	p.expect(")")
	f.body = p.statements()
	p.expectClosing("end", "function", line)
	p.closeScope()
	p.function, p.scope = f.outer, outerScope
	return p.node(expr{kind: exprFunction, function: f})
}

func (p *parser) expressions() []*expr {
	list := []*expr{p.expression()}
	for p.accept(",") {
		list = append(list, p.expression())
	}
	return list
}

func (p *parser) expression() *expr { return p.operation(0) }

const unaryPrecedence = 7

// binaryOperator returns the node for an operator and its precedence, which is 0 for other tokens.
func binaryOperator(kind string) (expr, int) {
	switch kind {
	case "or":
		return expr{kind: exprOr}, 1
	case "and":
		return expr{kind: exprAnd}, 2
	case "==", "~=":
		return expr{kind: exprCompare, op: opEqual, negated: kind == "~="}, 3
	case "<", ">":
		return expr{kind: exprCompare, op: opLess, swapped: kind == ">"}, 3
	case "<=", ">=":
		return expr{kind: exprCompare, op: opLessEqual, swapped: kind == ">="}, 3
	case "..":
		return expr{kind: exprConcat}, 4
	case "+":
		return expr{kind: exprArith, op: opAdd}, 5
	case "-":
		return expr{kind: exprArith, op: opSubtract}, 5
	case "*":
		return expr{kind: exprArith, op: opMultiply}, 6
	case "/":
		return expr{kind: exprArith, op: opDivide}, 6
	case "%":
		return expr{kind: exprArith, op: opModulo}, 6
	case "^":
		return expr{kind: exprArith, op: opPower}, 8
	}
	return expr{}, 0
}

// operation parses an expression whose operators all have a precedence above floor.
func (p *parser) operation(floor int) *expr {
	p.descend()
	left := p.operand()
	for {
		e, precedence := binaryOperator(p.token.kind)
		if precedence <= floor {
			break
		}
		if e.kind == exprConcat || e.op == opPower { // These operators are right-associative.
			precedence--
		}
		p.advance()
		e.left, e.right = left, p.operation(precedence)
		left = p.fold(e)
	}
	p.depth--
	return left
}

// fold drops a constant that cannot decide a condition. It computes arithmetic on numerals, unless
// that divides by zero or has no numeric result.
func (p *parser) fold(e expr) *expr {
	logical := e.kind == exprAnd || e.kind == exprOr
	if logical && e.left.kind == exprConstant && e.left.value.Truth() == (e.kind == exprAnd) {
		return p.parenthesized(e.right)
	}
	if e.kind == exprArith && e.left.isNumeral() && e.right.isNumeral() {
		a, b := e.left.value.num, e.right.value.num
		if f := arithmetic(e.op, a, b); !math.IsNaN(f) && (b != 0 || e.op != opDivide) {
			return p.constant(Number(f))
		}
	}
	return p.node(e)
}

func (p *parser) unary(op opcode) *expr {
	operand := p.operation(unaryPrecedence)
	if op == opNegate && operand.isNumeral() {
		return p.constant(Number(-operand.value.num))
	}
	if op == opNot && operand.kind == exprConstant {
		return p.constant(Bool(!operand.value.Truth()))
	}
	return p.node(expr{kind: exprUnary, op: op, left: operand})
}

func (p *parser) operand() *expr {
	t := p.token
	switch {
	case p.accept("not"):
		return p.unary(opNot)
	case p.accept("-"):
		return p.unary(opNegate)
	case p.accept("#"):
		return p.unary(opLength)
	case p.accept(tokenNumber):
		return p.constant(Number(t.number))
	case p.accept(tokenString):
		return p.constant(p.stringConstant(t.text))
	case p.accept("nil"):
		return p.constant(Value{})
	case p.accept("true"), p.accept("false"):
		return p.constant(Bool(t.kind == "true"))
	case t.kind == "...":
		if !p.function.variadic {
			p.failHere("cannot use '...' outside a vararg function")
		}
		p.advance()
		p.function.usesDots = true
		return p.node(expr{kind: exprVarargs})
	case t.kind == "{":
		return p.constructor()
	case p.accept("function"):
		return p.functionBody(false, p.line)
	}
	return p.suffixed()
}

func (p *parser) primary() *expr {
	if p.token.kind == tokenName {
		return p.resolve(p.identifier())
	}
	line := p.line
	if !p.accept("(") {
		p.failHere("unexpected symbol")
	}
	e := p.expression()
	p.expectClosing(")", "(", line)
	return p.parenthesized(e)
}

// parenthesized returns an expression that has one value and cannot be assigned to.
func (p *parser) parenthesized(e *expr) *expr {
	if e.kind == exprConstant || e.kind == exprParens {
		return e
	}
	return p.node(expr{kind: exprParens, left: e})
}

// suffixed parses a name or parentheses, and the fields, indexes and calls that follow.
func (p *parser) suffixed() *expr {
	e := p.primary()
	for {
		switch p.token.kind {
		case ".":
			e = p.field(e)
		case "[":
			e = p.node(expr{kind: exprIndex, left: e, right: p.bracketed()})
		case ":":
			if p.peek(0) == ':' { // a label follows
				return e
			}
			e = p.arguments(e, p.field(e).right)
		case "(", "{", tokenString:
			e = p.arguments(e, nil)
		default:
			return e
		}
	}
}

// field parses a dot or colon and a name.
func (p *parser) field(table *expr) *expr {
	p.advance()
	key := p.constant(p.stringConstant(p.identifier()))
	return p.node(expr{kind: exprIndex, left: table, right: key})
}

func (p *parser) bracketed() *expr {
	p.advance()
	e := p.expression()
	p.expect("]")
	return e
}

func (p *parser) arguments(callee, method *expr) *expr {
	line := p.line
	call := &expr{kind: exprCall, line: int32(line), left: callee, right: method}
	switch p.token.kind {
	case "(":
		if line != p.lastLine && !p.lenient {
			p.failHere("ambiguous syntax (function call x new statement)")
		}
		p.advance()
		if p.token.kind != ")" {
			call.list = p.expressions()
		}
		p.expectClosing(")", "(", line)
	case "{", tokenString:
		call.list = []*expr{p.operand()}
	default:
		p.failHere("function arguments expected")
	}
	return call
}

func (p *parser) constructor() *expr {
	line := p.line
	p.advance()
	var fields []*expr
	for p.token.kind != "}" {
		var key *expr
		if p.token.kind == "[" {
			key = p.bracketed()
			p.expect("=")
		} else if p.token.kind == tokenName && p.lookAhead() == "=" {
			key = p.constant(p.stringConstant(p.identifier()))
			p.advance()
		}
		fields = append(fields, key, p.expression())
		if !p.accept(",") && !p.accept(";") {
			break
		}
	}
	p.expectClosing("}", "{", line)
	return p.node(expr{kind: exprTable, list: fields})
}
