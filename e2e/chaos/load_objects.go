package chaos

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

const (
	bucket      = "objects"
	s3Addr      = "127.0.0.1:9000" // Each server listens on its own loopback.
	objectsKept = 6
)

// addObjects gives one bucket clients at two servers. Each reads its objects back at the other's server.
func (l *Load) addObjects(ctx context.Context, _ uint64) error {
	first := l.c.Servers[0]
	if _, err := first.Atoll(ctx, "s3", "bucket", "create", bucket); err != nil {
		return err
	}
	lines, err := first.Atoll(ctx, "s3", "key", "create", "-q")
	if err != nil {
		return err
	}
	var id, secret string
	if _, err := fmt.Sscanf(lines, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s", &id, &secret); err != nil {
		return fmt.Errorf("read the access key: %w", err)
	}
	servers := []*Server{l.c.Servers[1], l.c.Servers[4]}
	var clients []*minio.Client
	for _, s := range servers {
		c, err := minio.New(s3Addr, &minio.Options{Creds: credentials.NewStaticV4(id, secret, ""), Region: "us-east-1", MaxRetries: 1,
			Transport: &http.Transport{DialContext: s.Dial, DisableKeepAlives: true}})
		if err != nil {
			return err
		}
		clients = append(clients, c)
	}
	for i, s := range servers {
		l.add("S3", s, 150*time.Millisecond, &objectClient{own: clients[i], other: clients[1-i], prefix: s.Name + "/", stored: map[string]bool{}, unsure: map[string]bool{}})
	}
	return nil
}

// objectClient puts objects under new keys, and deletes the oldest.
type objectClient struct {
	own, other *minio.Client
	prefix     string
	puts       int
	stored     map[string]bool // These objects must exist.
	unsure     map[string]bool // These may exist, because a request got no answer and may take effect at any time.
}

// objectData returns the contents of an object, of up to 120 KiB.
func objectData(key string) []byte {
	return bytes.Repeat([]byte(key), 1+int(key[len(key)-1]-'0')*1200)
}

func (c *objectClient) step(ctx context.Context) error {
	c.puts++
	key := fmt.Sprintf("%s%08d", c.prefix, c.puts)
	data := objectData(key)
	if _, err := c.own.PutObject(ctx, bucket, key, bytes.NewReader(data), int64(len(data)), minio.PutObjectOptions{}); err != nil {
		c.unsure[key] = true
		return err
	}
	c.stored[key] = true
	if err := c.read(ctx, c.own, key); err != nil || len(c.stored) <= objectsKept {
		return err
	}
	oldest := slices.Min(slices.Collect(maps.Keys(c.stored)))
	delete(c.stored, oldest)
	err := c.own.RemoveObject(ctx, bucket, oldest, minio.RemoveObjectOptions{})
	if err != nil {
		c.unsure[oldest] = true
	}
	return err
}

// read checks that an object is whole.
func (c *objectClient) read(ctx context.Context, from *minio.Client, key string) error {
	body, _, _, err := minio.Core{Client: from}.GetObject(ctx, bucket, key, minio.GetObjectOptions{})
	if code := minio.ToErrorResponse(err).Code; strings.HasPrefix(code, "NoSuch") && c.stored[key] {
		return wrongf("object %s was stored: %v", key, err)
	} else if err != nil {
		return err
	}
	defer body.Close()
	data, err := io.ReadAll(body)
	if err == nil && !bytes.Equal(data, objectData(key)) {
		return wrongf("object %s has %d bytes that were not put", key, len(data))
	}
	return err
}

func (c *objectClient) verify(ctx context.Context) error {
	missing := maps.Clone(c.stored)
	for o := range c.other.ListObjectsIter(ctx, bucket, minio.ListObjectsOptions{Prefix: c.prefix}) {
		if o.Err != nil {
			return o.Err
		}
		if !c.stored[o.Key] && !c.unsure[o.Key] {
			return wrongf("object %s is listed, but was deleted", o.Key)
		}
		if err := c.read(ctx, c.other, o.Key); err != nil {
			return err
		}
		delete(missing, o.Key)
	}
	if ctx.Err() == nil && len(missing) > 0 {
		return wrongf("objects %v were stored, but are not listed", slices.Sorted(maps.Keys(missing)))
	}
	return ctx.Err()
}

// disconnect has nothing to do, because each request has its own connection.
func (c *objectClient) disconnect() {}
