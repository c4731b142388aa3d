package rig_test

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/e2e/rig"
	"github.com/atollstore/atoll/e2e/rig/rigtest"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

const (
	streamMbits = 100
	streamBytes = 96 << 20
)

// TestOneStream checks that large writes cross the primary's link once, and logs their share of that link.
func TestOneStream(t *testing.T) {
	tiertest.Long(t)
	if !rigtest.InWorld(t, rigtest.Options{Programs: []string{"curl"}}) {
		return
	}
	ctx, c := t.Context(), newCluster(t, streamMbits, rig.SSD())
	c.Args = append(c.Args, "--s3", "127.0.0.1:9000")
	must(t, c.Add(ctx, rig.Full, rig.Full, rig.Full))
	s := c.Servers[0]
	atoll := func(args ...string) string {
		out, err := s.Atoll(ctx, args...)
		must(t, err)
		return out
	}
	volumes, err := s.CreateVolumes(ctx, "stream", 1, streamBytes)
	must(t, err)
	checkStream(t, c, "volume", func() error { return s.Copy(ctx, volumes...) })

	file, mount := filepath.Join(s.Dir, "file"), filepath.Join(s.Dir, "mount")
	must(t, errors.Join(os.WriteFile(file, bytes.Repeat([]byte{1}, streamBytes), 0o600), os.Mkdir(mount, 0o700)))
	atoll("fs", "create", "files")
	atoll("fs", "mount", "files", mount)
	checkStream(t, c, "mount", func() error { return s.Run("", "dd", "if="+file, "of="+mount+"/file", "bs=1M", "conv=fsync") })
	must(t, s.Run("", "umount", mount))

	atoll("s3", "bucket", "create", "bucket")
	key := strings.Fields(strings.ReplaceAll(atoll("s3", "key", "create", "-q"), "=", " "))
	checkStream(t, c, "S3", func() error {
		return s.Run("", "curl", "-fsS", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3", "-u", key[1]+":"+key[3],
			"-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-T", file, "http://127.0.0.1:9000/bucket/file")
	})
}

func checkStream(t *testing.T, c *rig.Cluster, name string, write func() error) {
	t.Helper()
	carried := func() int64 {
		n, err := c.Servers[0].Metric(t.Context(), "atoll_rpc_bytes_total")
		must(t, err)
		return int64(n)
	}
	before, began := carried(), time.Now()
	counts, err := c.Count(write)
	must(t, err)
	t.Logf("%s: %.2f of the link", name, 8*streamBytes/time.Since(began).Seconds()/(streamMbits*1e6))
	checkRatio(t, "primary's", carried()-before, streamBytes, 1, 1.1)
	checkRatio(t, "network", counts.Network, streamBytes, 2, 2.3)
}
