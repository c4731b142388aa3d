package s3test

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

func (s *Server) startGarage(ctx context.Context, ports []int) error {
	err := s.writeFile("garage.toml", `metadata_dir = "%[1]s/meta"
data_dir = "%[1]s/data"
db_engine = "sqlite"
replication_factor = 1
compression_level = "none"
rpc_bind_addr = "127.0.0.1:%[2]d"
rpc_public_addr = "127.0.0.1:%[2]d"
rpc_secret = %[3]q
[s3_api]
s3_region = %[4]q
api_bind_addr = "127.0.0.1:%[5]d"
`, s.dir, ports[1], randomHex(32), s.Region, ports[0])
	if err != nil {
		return err
	}
	if err := s.spawn("garage", "-c", "garage.toml", "server"); err != nil {
		return err
	}
	garage := func(args ...string) (string, error) {
		return s.run(ctx, "garage", append([]string{"-c", "garage.toml"}, args...)...)
	}
	err = s.await(ctx, func() error {
		id, err := garage("node", "id", "-q")
		if err == nil {
			id, _, _ = strings.Cut(id, "@")
			_, err = garage("layout", "assign", "-z", "here", "-c", "100G", id)
		}
		return err
	})
	if err != nil {
		return err
	}
	for _, args := range [][]string{
		{"layout", "apply", "--version", "1"},
		{"key", "import", "--yes", s.AccessKey, s.SecretKey},
		{"bucket", "create", Bucket},
		{"bucket", "allow", "--read", "--write", Bucket, "--key", s.AccessKey},
	} {
		if _, err := garage(args...); err != nil {
			return err
		}
	}
	return nil
}

// startRadosGW starts Ceph's gateway on a monitor and one OSD that keeps its data in memory.
func (s *Server) startRadosGW(ctx context.Context, ports []int) error {
	const fsid = "0a701100-0000-4000-8000-000000000053"
	monitor := fmt.Sprintf("[v2:127.0.0.1:%d]", ports[1])
	err := s.writeFile("ceph.conf", `[global]
fsid = %[2]s
mon host = %[3]s
public addr = 127.0.0.1
cluster addr = 127.0.0.1
ms bind msgr1 = false
auth cluster required = none
auth service required = none
auth client required = none
# radosgw asks for the secure mode by default, which needs authentication.
ms mon client mode = crc
run dir = %[1]s
crash dir = %[1]s
keyring = %[1]s/keyring
admin socket = ""
log file = ""
mon cluster log to file = false
mon data = %[1]s/mon
mon data avail crit = 0
mon allow pool size one = true
paxos propose interval = 0.02
paxos min wait = 0.01
osd data = %[1]s/osd
osd objectstore = memstore
memstore device bytes = 8589934592
osd op queue = wpq
osd pool default size = 1
osd pool default pg num = 1
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
rgw data = %[1]s
rgw frontends = beast endpoint=127.0.0.1:%[4]d
rgw enable apis = s3
rgw thread pool size = 16
`, s.dir, fsid, monitor, ports[0])
	if err != nil {
		return err
	}
	if err := os.Mkdir(filepath.Join(s.dir, "osd"), 0o700); err != nil {
		return err
	}
	conf := "--conf=" + filepath.Join(s.dir, "ceph.conf")
	for _, step := range []struct {
		daemon bool
		args   []string
	}{
		{false, []string{"monmaptool", conf, "--create", "--fsid", fsid, "--addv", "a", monitor, "monmap"}},
		{false, []string{"ceph-mon", conf, "-i", "a", "--mkfs", "--monmap", filepath.Join(s.dir, "monmap")}},
		{true, []string{"ceph-mon", conf, "-f", "-i", "a"}},
		{false, []string{"ceph", conf, "osd", "new", fsid}},
		{false, []string{"ceph-osd", conf, "-i", "0", "--mkfs", "--osd-uuid", fsid}},
		{true, []string{"ceph-osd", conf, "-f", "-i", "0"}},
		{false, []string{"radosgw-admin", conf, "user", "create", "--uid=atoll", "--display-name=atoll", "--access-key=" + s.AccessKey, "--secret-key=" + s.SecretKey}},
		{true, []string{"radosgw", conf, "-f"}},
	} {
		if step.daemon {
			err = s.spawn(step.args[0], step.args[1:]...)
		} else {
			_, err = s.run(ctx, step.args[0], step.args[1:]...)
		}
		if err != nil {
			return err
		}
	}
	return s.makeBucket(ctx)
}

func (s *Server) client() (*minio.Client, error) {
	return minio.New(strings.TrimPrefix(s.Endpoint, "http://"), &minio.Options{
		Creds:     credentials.NewStaticV4(s.AccessKey, s.SecretKey, ""),
		Transport: &http.Transport{DisableKeepAlives: true}, Region: s.Region, MaxRetries: 1,
	})
}

func (s *Server) makeBucket(ctx context.Context) error {
	client, err := s.client()
	if err != nil {
		return err
	}
	return s.await(ctx, func() error {
		err := client.MakeBucket(ctx, Bucket, minio.MakeBucketOptions{})
		if minio.ToErrorResponse(err).Code == "BucketAlreadyOwnedByYou" {
			return nil
		}
		return err
	})
}
