package service

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// rowsOnly returns the table's rows. Their functions must not be called.
func rowsOnly() []rpc { return allRPCs(nil, nil, nil, nil, nil, nil, nil) }

// Every procedure has exactly one row, which fits its request.
func TestEveryRPCHasARow(t *testing.T) {
	rows, all := rowsOnly(), procedures()
	if len(rows) != len(all) {
		t.Errorf("%d rows for %d procedures", len(rows), len(all))
	}
	table := newRPCTable(rows)
	for procedure, name := range all {
		request := newRequest(t, name)
		row, err := table.of(request)
		if err != nil || row.procedure != procedure {
			t.Errorf("%s needs a row in allRPCs and a type of request of its own: %v", procedure, err)
			continue
		}
		if row.destroys == nil {
			t.Errorf("%s: its row must say what it destroys: nothing, asStated, or a function that finds out", procedure)
		}
		if row.who == admins && row.rule != nil {
			t.Errorf("%s: its rule is never asked", procedure)
		}
		if row.medium == "" && !slices.Contains([]access{owner, writers, readers}, row.who) && row.primary == nil {
			continue
		}
		field := request.ProtoReflect().Descriptor().Fields().ByName(row.medium)
		if field == nil || field.Kind() != protoreflect.StringKind || field.IsList() && row.primary != nil {
			t.Errorf("%s: field %q does not name its medium", procedure, row.medium)
		}
	}
}

func newRequest(t *testing.T, name protoreflect.FullName) proto.Message {
	t.Helper()
	typ, err := protoregistry.GlobalTypes.FindMessageByName(name)
	if err != nil {
		t.Fatal(err)
	}
	return typ.New().Interface()
}

func TestRPCWithoutARowIsRefused(t *testing.T) {
	root := api.Caller{Name: catalog.Root, Root: true}
	a := New(Options{})
	maps.Copy(a.Gate.rpcs, newRPCTable(slices.DeleteFunc(rowsOnly(), func(r rpc) bool {
		return r.procedure == atollv1connect.VersionServiceFlattenProcedure
	})))
	if err := a.Gate.Authorize(t.Context(), root, &atollv1.RenameRequest{}); err != nil {
		t.Errorf("with a row: %v", err)
	}
	if err := a.Gate.Authorize(t.Context(), root, &atollv1.FlattenRequest{}); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("through the API: %v", err)
	}
	if _, err := a.Versions.Flatten(t.Context(), &atollv1.FlattenRequest{}); !errors.Is(err, atoll.ErrDenied) {
		t.Errorf("within the process: %v", err)
	}
}

// The method of each row with a primary goes through route.AtPrimary, with the name in the row's field.
func TestRowsAreForwarded(t *testing.T) {
	ctx, a := t.Context(), New(Options{})
	for name, row := range a.Gate.rpcs {
		if row == nil || row.primary == nil {
			continue
		}
		row.primary = func(_ context.Context, name string, _ any) (catalog.Medium, error) {
			return catalog.Medium{}, fmt.Errorf("%s looks for %s", row.procedure, name)
		}
		request := newRequest(t, name)
		m := request.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByName(row.medium), protoreflect.ValueOfString("disk"))
		out := handlerOf(t, a, path.Base(row.procedure)).Call([]reflect.Value{reflect.ValueOf(ctx), reflect.ValueOf(request)})
		err, _ := out[1].Interface().(error)
		if want := row.procedure + " looks for disk"; err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

// handlerOf returns the method that serves a call.
func handlerOf(t *testing.T, a *API, call string) reflect.Value {
	t.Helper()
	services := reflect.ValueOf(a.Services)
	for i := range services.NumField() {
		if _, has := services.Field(i).Type().MethodByName(call); has {
			return services.Field(i).Elem().MethodByName(call)
		}
	}
	t.Fatalf("no service has the call %s", call)
	return reflect.Value{}
}
