package frontend

import (
	"context"
	"errors"
	"reflect"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// refusing denies everything to bert. Its other methods have no implementation, so that
// reaching one fails the test.
type refusing struct {
	apitest.Handlers
	api.Rights
}

// controlOver returns a Control with a fake for all its parts.
func controlOver(f interface {
	apitest.Handlers
	api.Rights
	api.Auditor
}) *Control {
	return NewControl(ControlOptions{Services: api.Services{Volumes: f, Versions: f, Names: f, Trash: f, Users: f, Tasks: f}, Rights: f, Auditor: f})
}

func (refusing) Authorize(_ context.Context, who api.Caller, _ any) error {
	if who.Name == "bert" {
		return atoll.ErrDenied
	}
	return nil
}

func (refusing) Noted(context.Context, api.Call) {}

// reached is deferred, and reports a call of a method without an implementation.
func reached(t *testing.T, name string) {
	if recover() != nil {
		t.Errorf("%s was called for a user who is refused", name)
	}
}

func TestEveryCallIsAuthorized(t *testing.T) {
	control := reflect.ValueOf(controlOver(refusing{}))
	ctx := api.WithCaller(t.Context(), api.Caller{Name: "bert"})
	for i := range control.NumMethod() {
		name, method := control.Type().Method(i).Name, control.Method(i)
		if name == "As" {
			continue
		}
		args := []reflect.Value{reflect.ValueOf(ctx)}
		for j := 1; j < method.Type().NumIn(); j++ {
			if in := method.Type().In(j); in.Kind() == reflect.Pointer {
				args = append(args, reflect.New(in.Elem()))
			} else {
				args = append(args, reflect.Zero(in))
			}
		}
		func() {
			defer reached(t, name)
			if err, _ := method.Call(args)[1].Interface().(error); !errors.Is(err, atoll.ErrDenied) {
				t.Errorf("%s: %v", name, err)
			}
		}()
	}
}
