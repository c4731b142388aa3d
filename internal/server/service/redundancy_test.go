package service

import (
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// The format level is checked on the result of withRequest, so a field that it forgot would pass in any cluster.
func TestEveryFieldOfSetSettingsIsApplied(t *testing.T) {
	values := map[protoreflect.Kind]protoreflect.Value{
		protoreflect.StringKind:  protoreflect.ValueOfString("x"),
		protoreflect.BoolKind:    protoreflect.ValueOfBool(true),
		protoreflect.Int32Kind:   protoreflect.ValueOfInt32(2),
		protoreflect.MessageKind: protoreflect.ValueOfMessage(durationpb.New(time.Hour).ProtoReflect()),
	}
	fields := new(atollv1.SetSettingsRequest).ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		field, r := fields.Get(i), new(atollv1.SetSettingsRequest)
		if field.Name() == "name" || field.Name() == "redundancy" {
			continue
		}
		r.ProtoReflect().Set(field, values[field.Kind()])
		if withRequest(settings.Settings{}, r) == (settings.Settings{}) {
			t.Errorf("withRequest ignores the field %s", field.Name())
		}
	}
}
