package e2e_test

import (
	"io"
	"net/http"
	"os"
	"strings"

	"github.com/minio/minio-go/v7"

	"github.com/atollstore/atoll/internal/backup/remote"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
)

const drillTemplateSize = 4 << 20

// drillApps is what the drill's cluster has besides its three busy media: a bucket with its client, a
// template with clones, a purged medium and a setting.
type drillApps struct {
	endpoint string
	client   *minio.Core
	sums     map[string]string // sums has the contents of the volumes, by name.
}

// startDrillApps returns once the store has all of them.
func startDrillApps(s *server, endpoint string, store objstore.Config, keyFile string) *drillApps {
	t, ctx := s.t, s.t.Context()
	a := &drillApps{endpoint: endpoint, sums: map[string]string{}}
	s.atoll("user", "add", "carol", "--no-password")
	a.client, _ = (&storedBuckets{server: s, addr: endpoint}).newKey("carol")
	must(t, a.client.MakeBucket(ctx, "site", minio.MakeBucketOptions{}))
	a.put(s, "page")
	must(t, a.client.SetBucketPolicy(ctx, "site", `{"Statement":[{"Effect":"Allow","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::site/*"}]}`))

	s.create("app", "1M")
	s.atoll("remote", "copy", "vault", "app")
	s.atoll("rm", "app", "--now", "--yes")
	s.create("app/golden", "4M")
	s.writeVolume("app/golden", 0, markedData(1, drillTemplateSize))
	s.atoll("volume", "snapshot", "app/golden@v1")
	s.atoll("release", "app/golden@v1")
	for _, name := range []string{"app/one", "app/two"} {
		s.atoll("clone", "app/golden@release", name)
	}
	s.writeVolume("app/golden", 0, markedData(2, 4096))
	s.writeVolume("app/one", 4096, markedData(3, 4096))
	for _, name := range []string{"app/golden", "app/golden@v1", "app/golden@release", "app/one", "app/two"} {
		a.sums[name] = s.volumeSum(name)
	}
	s.create("scratch", "1M")
	s.atoll("remote", "copy", "vault", "scratch")
	s.atoll("rm", "scratch", "--now", "--yes")

	before, _ := storeContents(t, store, "")
	s.atoll("remote", "rule", "set", "apps", "vault", "app", "site", "--keep", "daily=7")
	for _, name := range []string{"site", "app/golden", "app/one", "app/two"} {
		eventually(t, name+" is copied", func() bool { return s.copyState("vault", name).Version > 0 })
	}
	after, _ := storeContents(t, store, "")
	wantTemplateOnce(s, "the store", after-before)
	s.atoll("config", "set", "repair-after", "2h")
	text, err := os.ReadFile(keyFile)
	must(t, err)
	key, err := remote.ParseKey(string(text))
	must(t, err)
	awaitDescription(t, store, remote.Options{Key: key}, "repair-after") // The leader stores the labels first.
	return a
}

func wantTemplateOnce(s *server, where string, bytes int64) {
	s.t.Logf("a template of %d bytes and two clones take %d in %s", drillTemplateSize, bytes, where)
	if bytes < drillTemplateSize/2 || bytes > drillTemplateSize*3/2 {
		s.t.Errorf("%s does not hold the template once", where)
	}
}

func (a *drillApps) put(s *server, key string) {
	_, err := a.client.Client.PutObject(s.t.Context(), "site", key, strings.NewReader(key), int64(len(key)), minio.PutObjectOptions{})
	must(s.t, err)
}

// verify checks that the applications work unchanged in a cluster that was restored with --live.
func (a *drillApps) verify(s *server) {
	t := s.t
	a.put(s, "new")
	for _, key := range []string{"page", "new"} {
		r, err := http.Get("http://" + a.endpoint + "/site/" + key)
		must(t, err)
		body, err := io.ReadAll(r.Body)
		if r.Body.Close(); err != nil || string(body) != key {
			t.Errorf("the public object %s is %q: %v", key, body, err)
		}
	}
	for name, want := range a.sums {
		if got := s.volumeSum(name); got != want {
			t.Errorf("%s has the contents %s, want %s", name, got, want)
		}
	}
	var written int64
	for _, name := range []string{"app/golden", "app/one", "app/two"} {
		var info struct{ LogBytes int64 }
		s.ask(&info, "info", name)
		written += info.LogBytes
	}
	wantTemplateOnce(s, "the restored cluster", written)
	s.mentions("app/golden@", "info", "app/two")
	s.refuses(3, "scratch", "info", "scratch")
	s.mentions("2h", "config", "show")
}
