package main

import (
	"bytes"
	"errors"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli"
)

// checkSparsify frees the zeros between blocks of data, in more pieces than it reads at once.
func checkSparsify(s shell, socket string) {
	image := make([]byte, 3<<20)
	for at := 0; at < len(image); at += 64 * atoll.BlockSize {
		image[at+7] = byte(1 + at>>18)
	}
	s.run("volume create sparse 4M")
	c, err := api.NewClient("unix:"+socket, api.Credential{}, nil)
	if err != nil {
		s.Fatal(err)
	}
	defer c.Close()
	v, err := c.Volumes.GetVolume(s.Context(), &atollv1.GetVolumeRequest{Name: "sparse"})
	if err != nil {
		s.Fatal(err)
	}
	disk, err := cli.OpenVolume(s.Context(), c, v, 1)
	if err != nil {
		s.Fatal(err)
	}
	if err := errors.Join(disk.WriteAt(s.Context(), image, 0), disk.Flush(s.Context()), disk.Close()); err != nil {
		s.Fatal(err)
	}
	s.run("volume sparsify sparse --concurrency 2")
	s.prints(`"usedBytes": 49152`, "volume du sparse -o json")
	if !bytes.HasPrefix([]byte(s.run("volume export sparse -")), image) {
		s.Error("sparsify has changed the volume's contents")
	}
}
