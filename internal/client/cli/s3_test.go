package cli

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestBucketListHasOnlyWhatS3Serves(t *testing.T) {
	f := &fakeServer{}
	for name, value := range map[string]string{"photos": api.BucketOn, "dir/moved": api.BucketOn, "a--at--b": api.BucketOn, "plain": ""} {
		f.volumes = append(f.volumes, &atollv1.Volume{Name: name, Kind: "fs", Created: timestamppb.Now(), Properties: map[string]string{api.BucketProperty: value}})
	}
	serveFake(t, f)
	code, out, hints := run(t, "s3", "bucket", "ls")
	if code != 0 || strings.Count(out, "\n") != 2 || !strings.Contains(out, "photos") || !strings.Contains(hints, "S3 cannot address dir/moved") {
		t.Errorf("exit code %d:\n%s%s", code, out, hints)
	}
}

// refusingServer refuses to create a medium.
type refusingServer struct {
	fakeServer
	err error
}

func (s *refusingServer) CreateVolume(context.Context, *atollv1.CreateVolumeRequest) (*atollv1.Volume, error) {
	return nil, s.err
}

// The advice to upgrade is for a server that lacks a call, not for one that refuses it.
func TestAdviceToUpgrade(t *testing.T) {
	serveFake(t, &refusingServer{err: fmt.Errorf("not at this format level: %w", atoll.ErrUnsupported)})
	_, _, text := run(t, "s3", "bucket", "create", "photos")
	if !strings.Contains(text, "format level") || strings.Contains(text, api.HintOlderServer) {
		t.Errorf("before the upgrade is finalized: %s", text)
	}
	old := httptest.NewServer(http.NotFoundHandler())
	defer old.Close()
	_, _, text = run(t, "s3", "key", "ls", "--server", old.URL)
	if !strings.Contains(text, api.HintOlderServer) {
		t.Errorf("at a server that lacks the call: %s", text)
	}
}
