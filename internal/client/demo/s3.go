package demo

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/backup/remote/objstore"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// DefaultS3 is where a demo serves S3 unless another program listens there.
const DefaultS3 = "127.0.0.1:9000"

func s3Address(chosen string) string {
	if chosen != "" {
		return chosen
	}
	l, err := net.Listen("tcp", DefaultS3)
	if err != nil || l.Close() != nil {
		return "127.0.0.1:0"
	}
	return DefaultS3
}

const tourBucket = "tour-bucket"

// useS3 puts an object with a new access key, and reads it as a file.
func (t *tourist) useS3(ctx context.Context, addr string) (err error) {
	if addr == "" || !atoll.Loopback(addr) {
		return nil
	}
	const name, content = "hello.txt", "the same file, by S3 and by path"
	t.say("Put an object by S3 and read it as a file   (atoll s3 key create)")
	_, err = t.api.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: tourBucket, Kind: "fs", Properties: map[string]string{api.BucketProperty: api.BucketOn}})
	if err != nil && !errors.Is(err, atoll.ErrExist) { // An earlier tour may have made it.
		return err
	}
	key, err := t.api.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{Bucket: tourBucket, Life: durationpb.New(time.Minute)})
	if err != nil {
		return err
	}
	bucket, err := objstore.Open(objstore.Config{
		Address: "http://" + addr + "/" + tourBucket, Credentials: objstore.Credentials{AccessKey: key.Key.Id, SecretKey: key.Secret},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, bucket.Close()) }()
	if err := bucket.Put(ctx, name, []byte(content)); err != nil {
		return err
	}
	resp, err := t.api.Do(ctx, http.MethodGet, files.Address(tourBucket, name), nil, nil, 0)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	got, err := io.ReadAll(resp.Body)
	if err == nil && string(got) != content {
		err = fmt.Errorf("the file has %q, the object %q: %w", got, content, atoll.ErrCorrupt)
	}
	if err == nil {
		t.tell("%s:/%s has %q", tourBucket, name, got)
		t.note("S3", "an object read back as a file")
	}
	return err
}
