package mimei

import (
	"context"
	"errors"
	"reflect"
	"strings"

	"github.com/atollstore/atoll/internal/formats/value"
	"github.com/atollstore/atoll/mimei"
)

// calls has the calls of MiMei: all exported methods of it. Their first argument
// is the context; then come those of the published API, in its order.
type calls struct{ s *Service }

// function is a call by name.
type function struct {
	name   string
	method reflect.Value
	in     []reflect.Type // without the context
	open   bool           // the last of in may come any number of times
}

// functions lists the calls by their names in lower case, since clients differ.
func functions(c calls) map[string]function {
	out := map[string]function{}
	v := reflect.ValueOf(c)
	for i := range v.NumMethod() {
		f := function{name: v.Type().Method(i).Name, method: v.Method(i)}
		t := f.method.Type()
		for j := 1; j < t.NumIn(); j++ {
			f.in = append(f.in, t.In(j))
		}
		f.open = t.IsVariadic()
		out[strings.ToLower(f.name)] = f
	}
	return out
}

// Call calls a function of MiMei by name with plain values, and returns a value
// that value.Plain takes. The error is nil or a *mimei.Error.
func (s *Service) Call(ctx context.Context, name string, args []any) (any, error) {
	f, ok := s.functions[strings.ToLower(name)]
	if !ok {
		return nil, fail(mimei.ErrUnsupported, "there is no call %q", name)
	}
	ctx = s.noteUser(ctx, args)
	if err := chargeOf(ctx).grow(ctx, valueBytes*countValues(args)); err != nil {
		return nil, err
	}
	in, err := f.arguments(ctx, args)
	if err != nil {
		return nil, err
	}
	if err := s.enter(); err != nil {
		return nil, err
	}
	defer s.calls.Done()
	limit := callTimeout
	if slow[f.name] {
		limit, ctx = slowTimeout, withCharge(ctx, nil) // these read one piece at a time, and keep none
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	in[0] = reflect.ValueOf(context.WithValue(ctx, argsKey{}, args))
	out := f.method.Call(in)
	if err, _ := out[len(out)-1].Interface().(error); err != nil {
		if there := (*elsewhere)(nil); errors.As(err, &there) {
			result, err := there.pass(ctx, f.name, args)
			if err != nil {
				return nil, convert(err)
			}
			return result, nil
		}
		return nil, convert(err)
	}
	if len(out) == 1 {
		return nil, nil
	}
	return out[0].Interface(), nil
}

// slow has the calls that read or write whole media.
var slow = map[string]bool{
	"MMExport": true, "MMImport": true, "MMSync": true, "MMPublish": true, "MMProvide": true, "MMSum": true, "MMDiff": true, "CheckIntegrity": true,
	"FSCopy": true, "MFSetCid": true,
}

// arguments turns plain values into what the function takes.
func (f *function) arguments(ctx context.Context, args []any) ([]reflect.Value, error) {
	fixed := len(f.in)
	if f.open {
		fixed--
		if len(args) == fixed+1 { // a list instead of single arguments
			if list, ok := args[fixed].([]any); ok && f.in[fixed].Elem().Kind() != reflect.Interface {
				args = append(args[:fixed:fixed], list...)
			}
		}
	}
	if len(args) < fixed || len(args) > fixed && !f.open {
		return nil, fail(mimei.ErrArg, "%s wants %d arguments, not %d", f.name, fixed, len(args))
	}
	in := make([]reflect.Value, 1, 1+len(args))
	in[0] = reflect.ValueOf(ctx)
	for i, x := range args {
		t := f.in[min(i, len(f.in)-1)]
		if i >= fixed {
			t = t.Elem()
		}
		v := reflect.New(t)
		if err := value.Assign(v.Interface(), x); err != nil {
			return nil, fail(mimei.ErrArg, "argument %d of %s: %v", i+1, f.name, err)
		}
		in = append(in, v.Elem())
	}
	return in, nil
}

// Names lists the calls, for clients that ask.
func (s *Service) Names() []string {
	names := make([]string, 0, len(s.functions))
	for _, f := range s.functions {
		names = append(names, f.name)
	}
	return names
}
