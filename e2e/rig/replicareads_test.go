package rig_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7/pkg/signer"
	"golang.org/x/sync/errgroup"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	sharedS3    = "127.0.0.1:9000"
	sharedMbits = 50
	sharedBytes = 32 << 20 // Each server reads so much in each way.
)

func TestReadsOfThreeServers(t *testing.T) {
	tiertest.Long(t)
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	c := newS3Cluster(t, rig.HardDisk(), rig.Full, rig.Full, rig.Full)
	readEverywhere(t, c, c.Servers[1:], func(delivered, network, _ int64) bool { return network < delivered/10 })
}

func TestReadsOfSixServers(t *testing.T) {
	tiertest.Long(t)
	if !rigtest.InWorld(t, rigtest.Options{}) {
		return
	}
	c := newS3Cluster(t, rig.SSD(), rig.Full, rig.Full, rig.Full, rig.Storage, rig.Storage, rig.Storage)
	readEverywhere(t, c, c.Servers, func(delivered, _, busiestLink int64) bool { return delivered >= 4*busiestLink })
}

func newS3Cluster(t *testing.T, model rig.Model, roles ...string) *rig.Cluster {
	c := newCluster(t, 1000, model)
	c.Args = append(c.Args, "--s3", sharedS3)
	must(t, c.Add(t.Context(), roles...))
	return c
}

// readEverywhere fills a bucket at the first server, and has readers read it concurrently by S3 and on mounts.
func readEverywhere(t *testing.T, c *rig.Cluster, readers []*rig.Server, good func(delivered, network, busiestLink int64) bool) {
	b, sizes := newSharedBucket(t, c), []int{512 << 10, 2 << 20, sharedBytes}
	for _, size := range sizes {
		must(t, b.transfer(t.Context(), c.Servers[0], http.MethodPut, size))
	}
	for _, s := range c.Servers {
		must(t, os.Mkdir(filepath.Join(s.Dir, "mnt"), 0o700))
		_, err := s.Atoll(t.Context(), "mount", "shared", filepath.Join(s.Dir, "mnt"))
		must(t, err)
		must(t, s.Shape(sharedMbits))
	}
	must(t, c.Idle(t.Context()))
	idle, idleSeconds := sentDuring(t, c, func() { time.Sleep(3 * time.Second) })
	t.Logf("sent in %.1f idle seconds, which is subtracted in proportion: %d", idleSeconds, idle)
	measure := func(what string, read func(*rig.Server) error) {
		sent, seconds := sentDuring(t, c, func() {
			var g errgroup.Group
			for _, s := range readers {
				g.Go(func() error { return read(s) })
			}
			must(t, g.Wait())
		})
		delivered, network := int64(len(readers))*sharedBytes, int64(0)
		for i := range sent {
			sent[i] = max(1, sent[i]-int64(float64(idle[i])*seconds/idleSeconds))
			network += sent[i]
		}
		t.Logf("%s: %.3f network bytes for a byte, %.1f times the busiest link's bytes, the speed of %.1f links; sent: %d", what,
			float64(network)/float64(delivered), float64(delivered)/float64(slices.Max(sent)), float64(delivered)*8/seconds/1e6/sharedMbits, sent)
		if !good(delivered, network, slices.Max(sent)) {
			t.Errorf("%s: the links carry too much", what)
		}
	}
	for _, size := range sizes {
		measure(fmt.Sprintf("GETs of %d KiB", size>>10), func(s *rig.Server) error { return b.transfer(t.Context(), s, http.MethodGet, size) })
	}
	measure("mounts", func(s *rig.Server) error {
		got, err := exec.CommandContext(t.Context(), "cat", filepath.Join(s.Dir, "mnt", fmt.Sprint(sharedBytes, "-0"))).Output()
		if err != nil || !bytes.Equal(got, b.content) {
			return fmt.Errorf("the mount of %s has %d wrong bytes: %v", s.Name, len(got), err)
		}
		return nil
	})
}

func sentDuring(t *testing.T, c *rig.Cluster, work func()) (sent []int64, seconds float64) {
	before, begun := sentByEach(t, c), time.Now()
	work()
	sent = sentByEach(t, c)
	for i := range sent {
		sent[i] -= before[i]
	}
	return sent, time.Since(begun).Seconds()
}

// sentByEach returns how many bytes each server has put on its link.
func sentByEach(t *testing.T, c *rig.Cluster) (sent []int64) {
	for _, s := range c.Servers {
		must(t, s.Within(func() error {
			table, err := os.ReadFile("/proc/thread-self/net/dev")
			if err != nil {
				return err
			}
			_, row, _ := strings.Cut(string(table), "eth0:")
			n, err := strconv.ParseInt(strings.Fields(row)[8], 10, 64)
			sent = append(sent, n)
			return err
		}))
	}
	return sent
}

// sharedBucket has one content several times, in objects of different sizes.
type sharedBucket struct {
	key        *atollv1.CreateAccessKeyResponse
	transports map[*rig.Server]*http.Transport
	content    []byte
}

func newSharedBucket(t *testing.T, c *rig.Cluster) *sharedBucket {
	b := &sharedBucket{transports: map[*rig.Server]*http.Transport{}, content: make([]byte, sharedBytes)}
	rand.Read(b.content)
	for _, s := range c.Servers {
		b.transports[s] = &http.Transport{DialContext: s.Dial}
	}
	must(t, c.Servers[0].Call(t.Context(), func(ctx context.Context, client *api.Client) (err error) {
		b.key, err = client.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{})
		return err
	}))
	must(t, b.request(t.Context(), c.Servers[0], http.MethodPut, "", nil))
	return b
}

// transfer puts or gets the content as objects of a size, two at a time.
func (b *sharedBucket) transfer(ctx context.Context, s *rig.Server, method string, size int) error {
	var g errgroup.Group
	g.SetLimit(2)
	for off := 0; off < len(b.content); off += size {
		g.Go(func() error { return b.request(ctx, s, method, fmt.Sprint(size, "-", off), b.content[off:][:size]) })
	}
	return g.Wait()
}

func (b *sharedBucket) request(ctx context.Context, s *rig.Server, method, key string, content []byte) error {
	body, want := content, []byte(nil)
	if method == http.MethodGet {
		body, want = nil, content
	}
	r, err := http.NewRequestWithContext(ctx, method, "http://"+sharedS3+"/shared/"+key, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	resp, err := b.transports[s].RoundTrip(signer.SignV4(*r, b.key.Key.Id, b.key.Secret, "", "us-east-1"))
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || !bytes.Equal(got, want) {
		return fmt.Errorf("%s %q at %s: %s with %d bytes: %v", method, key, s.Name, resp.Status, len(got), err)
	}
	return nil
}
