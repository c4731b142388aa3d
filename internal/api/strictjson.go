package api

import (
	"fmt"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// refuseUnknownSettings makes SetSettings refuse a JSON field that it does not know, such as a misspelled setting or
// one of a later release. All other calls ignore such fields.
func refuseUnknownSettings(spec connect.Spec) []connect.HandlerOption {
	if spec.Procedure != atollv1connect.VolumeServiceSetSettingsProcedure {
		return nil
	}
	return []connect.HandlerOption{connect.WithCodec(strictJSON("json")), connect.WithCodec(strictJSON("json; charset=utf-8"))}
}

// strictJSON is a codec that fails on unknown fields. Its value is its name in a content type.
type strictJSON string

// Name implements connect.Codec.
func (c strictJSON) Name() string { return string(c) }

// Marshal implements connect.Codec.
func (strictJSON) Marshal(message any) ([]byte, error) {
	m, ok := message.(proto.Message)
	if !ok {
		return nil, fmt.Errorf("%T is no message of the API", message)
	}
	return protojson.Marshal(m)
}

// Unmarshal implements connect.Codec.
func (strictJSON) Unmarshal(text []byte, message any) error {
	m, ok := message.(proto.Message)
	if !ok {
		return fmt.Errorf("%T is no message of the API", message)
	}
	return protojson.Unmarshal(text, m)
}
