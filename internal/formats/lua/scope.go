package lua

import (
	"fmt"
	"slices"
)

const (
	maxLocals   = 200  // A function may have this many locals in scope.
	maxUpvalues = 255  // The limit applies per function.
	maxJumps    = 1000 // A function may have this many gotos and labels.
)

// scope is a block that is being parsed.
type scope struct {
	outer  *scope // outer is nil in a function's outermost block.
	inLoop bool
	locals []*local
	active int // active counts the function's visible local variables.
	labels map[string]*label
	gotos  []pendingGoto
}

// pendingGoto is a goto whose label has not been found yet.
type pendingGoto struct {
	name      string
	statement *statement
	active    int
}

func (p *parser) openScope(loop bool) {
	outer := p.scope
	p.scope = &scope{outer: outer, inLoop: loop || outer.inLoop, active: outer.active}
}

func (p *parser) closeScope() {
	s := p.scope
	for _, v := range slices.Backward(s.locals) {
		p.visible[v.name] = v.shadows
	}
	p.scope = s.outer
	for _, g := range s.gotos {
		if s.outer == nil {
			p.fail(fmt.Sprintf("no visible label '%s' for goto", Excerpt(g.name)))
		}
		p.addGoto(g.name, g.statement)
	}
}

func (p *parser) failLimit(f *functionSyntax, limit int, what string) {
	where := "main function"
	if f.outer != nil {
		where = fmt.Sprintf("function at line %d", f.line)
	}
	p.fail(fmt.Sprintf("%s has more than %d %s", where, limit, what))
}

// declare makes new local variables visible.
func (p *parser) declare(names ...string) []*local {
	s := p.scope
	s.active += len(names)
	if s.active > maxLocals {
		p.failLimit(p.function, maxLocals, "local variables")
	}
	locals := make([]*local, len(names))
	for i, name := range names {
		locals[i] = &local{name: name, owner: p.function, shadows: p.visible[name]}
		p.visible[name] = locals[i]
	}
	s.locals = append(s.locals, locals...)
	return locals
}

// resolve returns the variable that a name refers to.
func (p *parser) resolve(name string) *expr {
	v := p.visible[name]
	if v == nil {
		return p.node(expr{kind: exprGlobal, value: p.stringConstant(name)})
	}
	v.used = true
	if v.owner == p.function {
		return p.node(expr{kind: exprLocal, local: v})
	}
	v.captured = true
	for f := p.function; f != v.owner && !slices.Contains(f.upvalues, v); f = f.outer {
		if len(f.upvalues) == maxUpvalues {
			p.failLimit(f, maxUpvalues, "upvalues")
		}
		p.charge(4 * pointerBytes)
		f.upvalues = append(f.upvalues, v)
	}
	return p.node(expr{kind: exprUpvalue, local: v, index: int32(slices.Index(p.function.upvalues, v))})
}

func (p *parser) countJump() {
	p.function.jumps++
	if p.function.jumps > maxJumps {
		p.failLimit(p.function, maxJumps, "labels and gotos")
	}
}

func (p *parser) addGoto(name string, st *statement) {
	st.label = p.scope.labels[name]
	if st.label == nil {
		p.charge(4 * pointerBytes) // A goto is charged in each block that it leaves.
		p.scope.gotos = append(p.scope.gotos, pendingGoto{name, st, p.scope.active})
	}
}

// addLabel defines a label. Only at the end of a block may a jump to it pass a declaration.
func (p *parser) addLabel(name string, endsBlock bool) *label {
	s, l := p.scope, &label{}
	if s.labels[name] != nil {
		p.fail(fmt.Sprintf("label '%s' already defined", Excerpt(name)))
	}
	if s.labels == nil {
		s.labels = make(map[string]*label)
	}
	s.labels[name] = l
	s.gotos = slices.DeleteFunc(s.gotos, func(g pendingGoto) bool {
		if g.name != name {
			return false
		}
		if g.active < s.active && !endsBlock {
			p.fail(fmt.Sprintf("goto '%s' jumps into the scope of a local variable", Excerpt(name)))
		}
		g.statement.label = l
		return true
	})
	return l
}
