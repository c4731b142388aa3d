package lua

import (
	"errors"
	"fmt"
	"strings"
)

// ErrInternal wraps a Go panic in the interpreter or in a native function.
var ErrInternal = errors.New("internal error in the Lua interpreter")

// Error is an error that a script has raised and not caught.
type Error struct {
	Value Value
	// Source is the name of the chunk that raised it, and Line the line. Line is -1 if unknown.
	Source string
	Line   int
}

// Error implements error.
func (e *Error) Error() string { return e.Value.String() }

// abort is the panic that ends a script.
type abort struct{ cause error }

// Abort ends the script, which cannot catch that. Run returns the cause.
func (s *State) Abort(cause error) {
	s.aborted = cause
	panic(abort{cause})
}

// Raise raises a value as an error.
func (s *State) Raise(v Value) { panic(&Error{Value: v}) }

// Errorf raises an error of a native function, with the position of its caller.
func (s *State) Errorf(format string, args ...any) { s.raiseAt(1, fmt.Sprintf(format, args...)) }

// fail raises an error with the position of the running function.
func (s *State) fail(message string) { s.raiseAt(0, message) }

func (s *State) raiseAt(level int, message string) { s.Raise(s.positioned(level, message)) }

// positioned puts the position of a function in front of a message.
func (s *State) positioned(level int, message string) Value {
	b := buffer{s: s}
	if f, _ := s.frameAt(level); f != nil && f.fn.proto != nil {
		b.add(fmt.Sprintf("%s:%d: ", displayName(f.fn.proto.chunk.name, runtimeNameLength), f.line()))
	}
	b.add(message)
	return b.finish()
}

// Excerpt shortens a script's string for use in a message.
func Excerpt(text string) string { return BeforeNUL(text[:min(len(text), 4096)]) }

// frameAt returns the frame that is level calls above the running one. It returns nil for a frame that a tail call
// has replaced, and false if the stack is not that deep.
func (s *State) frameAt(level int) (f *frame, exists bool) {
	frames := s.thread.frames
	for i := len(frames) - 1; i >= 0; i-- {
		if level == 0 {
			return &frames[i], true
		}
		level -= 1 + frames[i].tailCalls
		if level < 0 {
			return nil, true
		}
	}
	return nil, false
}

func (f *frame) line() int { return int(f.fn.proto.lines[max(f.pc-1, 0)]) }

// errorPosition returns the position of the running function, or of its caller if it is native.
func (s *State) errorPosition() (source string, line int) {
	f, _ := s.frameAt(0)
	if f != nil && f.fn.proto == nil {
		f, _ = s.frameAt(1)
	}
	switch {
	case f == nil:
		return "", -1
	case f.fn.proto == nil:
		return "=[C]", -1
	}
	return f.fn.proto.chunk.name, f.line()
}

// operandName returns how the source names an operand of the frame's current instruction.
func (f *frame) operandName(operand int) variable {
	if f == nil || f.fn.proto == nil {
		return variable{}
	}
	return f.fn.proto.operandName(f.pc-1, operand)
}

// noOperand stands for a value that the current instruction has no name for.
const noOperand = -1

// failOperand raises the error for an operand of the wrong type.
func (s *State) failOperand(action string, v Value, operand int) {
	f, _ := s.frameAt(0)
	name := f.operandName(operand)
	if action == "call" && name.kind != "" {
		if op := f.fn.proto.code[f.pc-1].op; op != opCall && op != opTailCall { // The callee is a metamethod or an iterator.
			name = variable{}
		}
	}
	if name.kind == "" {
		s.fail(fmt.Sprintf("attempt to %s a %s value", action, v.Type()))
	}
	s.fail(fmt.Sprintf("attempt to %s %s '%s' (a %s value)", action, name.kind, Excerpt(name.name), v.Type()))
}

// These limit how much of a chunk's source appears in syntax errors and runtime errors.
const (
	syntaxNameLength  = 63
	runtimeNameLength = 43
)

// displayName shortens the name of a chunk. Unless it begins with @ or =, it is the source itself.
func displayName(name string, length int) string {
	switch {
	case strings.HasPrefix(name, "="):
		return name[1:min(len(name), length+17)]
	case strings.HasPrefix(name, "@") && len(name) > length+10:
		return "..." + name[len(name)-length-9:]
	case strings.HasPrefix(name, "@"):
		return name[1:]
	}
	shown := name[:min(len(name), length)]
	if end := strings.IndexAny(shown, "\r\n"); end >= 0 {
		shown = shown[:end]
	}
	if len(shown) < len(name) {
		shown += "..."
	}
	return `[string "` + shown + `"]`
}
