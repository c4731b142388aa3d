//go:build linux

package node

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

// versionList stands for the versions of a cluster.
type versionList struct {
	atollv1connect.VersionServiceClient
	names   []string
	refusal error
}

func (l *versionList) CreateVersion(_ context.Context, r *atollv1.CreateVersionRequest) (*atollv1.CreateVersionResponse, error) {
	if l.refusal == nil {
		l.names = append(l.names, r.Media[0]+"@"+r.Name)
	}
	return nil, l.refusal
}

func (l *versionList) DeleteVersion(_ context.Context, r *atollv1.DeleteVersionRequest) (*atollv1.DeleteVersionResponse, error) {
	l.names = slices.DeleteFunc(l.names, func(name string) bool { return name == r.Name })
	return nil, nil
}

func TestGrowthHasAVersion(t *testing.T) {
	for _, c := range []struct {
		refusal, failure error
		left             int
	}{{nil, nil, 0}, {nil, atoll.ErrTimeout, 1}, {atoll.ErrNoSpace, nil, 0}} {
		versions := &versionList{refusal: c.refusal}
		s := &Service{o: Options{Cluster: &driver.Cluster{API: &api.Client{Versions: versions}}}}
		err := s.withVersion(t.Context(), &volume{Name: "pvc"}, func() error {
			if len(versions.names) != 1 || !strings.HasPrefix(versions.names[0], "pvc@") {
				t.Errorf("%+v: it grows with the versions %q", c, versions.names)
			}
			return c.failure
		})
		if (err == nil) != (errors.Join(c.refusal, c.failure) == nil) || len(versions.names) != c.left {
			t.Errorf("%+v: %v, and the versions %q are left", c, err, versions.names)
		}
	}
}
