package api

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"unicode"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// Auditor is notified of calls that changed something, may have done so, or were refused. It does not wait.
type Auditor interface {
	Noted(ctx context.Context, c Call)
}

// Audited reports whether a method such as "DeleteVolume" leaves an event. Every method does, unless it is
// named as a read or listed here.
func Audited(method string) bool {
	switch method {
	case "Authenticate", "CheckRemote", "CheckVolume", "CountMedia", "Diagnose", "Diff", "ParseQuantity", "WatchFreeze":
		return false // These only read.
	case "ExchangeMirror", "KeepImport", "LogRecord":
		return false // These keep up work whose beginning is an event.
	case "Join":
		return false // It records an event of its own, which names the token.
	}
	verb, _, _ := strings.Cut(inWords(method), " ")
	return verb != "get" && verb != "list"
}

// Audit is the record of one call.
type Audit struct {
	to      Auditor
	method  string
	request any
}

// BeginAudit returns the record of a call with a request, and the context in which to make that call.
func BeginAudit(ctx context.Context, to Auditor, request any) (context.Context, Audit) {
	return context.WithValue(ctx, kindKey{}, new(sync.Map)), Audit{to, methodOf(request), request}
}

// Changes reports whether the call is Audited.
func (a Audit) Changes() bool { return Audited(a.method) }

// Refused records that the call was not allowed.
func (a Audit) Refused(ctx context.Context, why error) {
	a.to.Noted(ctx, Call{What: inWords(a.method), Object: objectOf(a.request), Request: a.request, Err: why})
}

// Ended records an authorized call, unless it was rejected as invalid. A client that hangs up must not get a
// change without an event, so most failures have one too.
func (a Audit) Ended(ctx context.Context, response any, err error) {
	switch {
	case !a.Changes():
	case errors.Is(err, atoll.ErrDenied):
		a.Refused(ctx, atoll.ErrDenied) // A handler's own error may quote a secret.
	case !changedNothing(a.method, err):
		a.to.Noted(ctx, Call{What: inWords(a.method), Object: objectOf(a.request), Request: a.request, Response: response, Failed: err != nil})
	}
}

// changedNothing reports whether an error rejects a request, as opposed to interrupting its work.
func changedNothing(method string, err error) bool {
	rejections := []error{
		atoll.ErrInvalid, atoll.ErrNotExist, atoll.ErrExist, atoll.ErrBusy, atoll.ErrReadOnly,
		atoll.ErrTooLarge, atoll.ErrUnsupported, atoll.ErrVersion,
	}
	if method == "SetBucketRules" { // It has a single step. Others can meet a conflict after their first.
		rejections = append(rejections, atoll.ErrConflict)
	}
	return slices.ContainsFunc(rejections, func(kind error) bool { return errors.Is(err, kind) })
}

// methodOf returns the name of the method that takes a request. No two take the same type.
func methodOf(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return ""
	}
	input, services := proto.MessageName(m), atollv1.File_atoll_proto.Services()
	for i := range services.Len() {
		methods := services.Get(i).Methods()
		for j := range methods.Len() {
			if methods.Get(j).Input().FullName() == input {
				return string(methods.Get(j).Name())
			}
		}
	}
	return ""
}

// inWords turns "DeleteVolume", or a procedure that ends with it, into "delete volume".
func inWords(method string) string {
	var b strings.Builder
	for i, r := range method[strings.LastIndexByte(method, '/')+1:] {
		if unicode.IsUpper(r) && i > 0 {
			b.WriteByte(' ')
		}
		b.WriteRune(unicode.ToLower(r))
	}
	return b.String()
}

// objectOf returns what a request is about: the first of its fields that name
// something. No other field is looked at, lest a secret is noted.
func objectOf(request any) string {
	m, ok := request.(proto.Message)
	if !ok {
		return ""
	}
	r := m.ProtoReflect()
	for _, name := range []protoreflect.Name{"name", "path", "from", "medium", "user", "server", "id", "host"} {
		if f := r.Descriptor().Fields().ByName(name); f != nil && !f.IsList() && r.Has(f) {
			return r.Get(f).String()
		}
	}
	return ""
}

type kindKey struct{}

// NoteKind records the kind of a medium or key that the call in ctx has found. The call's event needs it
// when that may be gone.
func NoteKind(ctx context.Context, name, kind string) {
	if kinds, ok := ctx.Value(kindKey{}).(*sync.Map); ok {
		kinds.LoadOrStore(name, kind)
	}
}

// NotedKind returns what NoteKind has recorded first for a name, or "".
func NotedKind(ctx context.Context, name string) string {
	if kinds, ok := ctx.Value(kindKey{}).(*sync.Map); ok {
		if kind, ok := kinds.Load(name); ok {
			return kind.(string)
		}
	}
	return ""
}
