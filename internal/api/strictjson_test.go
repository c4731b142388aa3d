package api

import (
	"context"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
)

type settingsBackend struct{ fakeBackend }

func (*settingsBackend) SetSettings(_ context.Context, r *atollv1.SetSettingsRequest) (*atollv1.Volume, error) {
	return &atollv1.Volume{Name: r.Name}, nil
}

func (*settingsBackend) SetRedundancy(_ context.Context, r *atollv1.SetRedundancyRequest) (*atollv1.Volume, error) {
	return &atollv1.Volume{Name: r.Name}, nil
}

func TestUnknownJSONFieldIsRefused(t *testing.T) {
	_, local, _ := serve(t, &settingsBackend{}, Options{})
	for _, contentType := range []string{"application/json", "application/json; charset=utf-8"} {
		for _, c := range []struct {
			call, field string
			status      int
			reply       string
		}{
			{"SetSettings", "minReplicas", http.StatusOK, "disk"},
			{"SetSettings", "minReplica", http.StatusBadRequest, "minReplica"},
			{"SetRedundancy", "min_replicas", http.StatusOK, "disk"},
			{"DeleteVolume", "dryrun", http.StatusBadRequest, "dryrun"},
		} {
			reply, err := http.Post(local.URL+"/atoll.v1.VolumeService/"+c.call, contentType, strings.NewReader(`{"name":"disk","`+c.field+`":2}`))
			if err != nil {
				t.Fatal(err)
			}
			body, err := io.ReadAll(reply.Body)
			_ = reply.Body.Close()
			if err != nil || reply.StatusCode != c.status || !strings.Contains(string(body), c.reply) {
				t.Errorf("%s with %s as %s: status %d, %s, %v", c.call, c.field, contentType, reply.StatusCode, body, err)
			}
		}
	}
}
