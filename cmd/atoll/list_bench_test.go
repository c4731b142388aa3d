package main

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/cli/client"
	"github.com/atollstore/atoll/internal/server"
	"github.com/atollstore/atoll/internal/server/servertest"
)

// BenchmarkList lists 10,000 idle media, of which one in a hundred is a database.
func BenchmarkList(b *testing.B) {
	code := servertest.Run(func(*server.Server) int {
		c, err := new(client.App).Dial()
		if err != nil {
			b.Error(err)
			return 1
		}
		defer c.Close()
		var creates errgroup.Group
		creates.SetLimit(32)
		for i := range 10_000 {
			req := &atollv1.CreateVolumeRequest{Name: fmt.Sprint("m", i), SizeBytes: 1 << 20}
			if i%100 == 0 {
				req.Kind, req.SizeBytes = "db", 0
			}
			creates.Go(func() error {
				_, err := c.Volumes.CreateVolume(b.Context(), req)
				return err
			})
		}
		if err := creates.Wait(); err != nil {
			b.Error(err)
			return 1
		}
		for _, line := range []string{"ls", "volume ls -l", "db ls"} {
			b.Run(line, func(b *testing.B) {
				for b.Loop() {
					app := &cli.App{App: client.App{Out: io.Discard, Err: io.Discard}}
					if code := cli.Run(b.Context(), app, commandTree(app), strings.Fields(line)); code != 0 {
						b.Fatalf("exit code %d", code)
					}
				}
			})
		}
		return 0
	})
	if code != 0 {
		b.Error("the server failed")
	}
}
