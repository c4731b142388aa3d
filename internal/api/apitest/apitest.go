// Package apitest helps tests to serve the control API from a fake, and to read its streams.
package apitest

import (
	"iter"

	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
)

// Handlers has the calls of all services but the optional ones. A fake embeds it as nil, so that a call
// which the test does not expect panics.
type Handlers interface {
	atollv1connect.ClusterServiceHandler
	atollv1connect.MemberServiceHandler
	atollv1connect.HostServiceHandler
	atollv1connect.VolumeServiceHandler
	atollv1connect.VersionServiceHandler
	atollv1connect.NamespaceServiceHandler
	atollv1connect.TrashServiceHandler
	atollv1connect.MirrorServiceHandler
	atollv1connect.UserServiceHandler
	atollv1connect.TaskServiceHandler
	atollv1connect.RemoteServiceHandler
	atollv1connect.MountServiceHandler
	atollv1connect.InsightServiceHandler
	atollv1connect.EncryptionServiceHandler
	atollv1connect.S3ServiceHandler
}

// Collect reads a stream to its end, and returns the messages before its error.
func Collect[T any](stream iter.Seq2[*T, error]) (all []*T, _ error) {
	for m, err := range stream {
		if err != nil {
			return all, err
		}
		all = append(all, m)
	}
	return all, nil
}
