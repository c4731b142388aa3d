package cluster

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"

	"github.com/minio/minio-go/v7/pkg/signer"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// connection reads and durably writes the registers of one medium. It never retries.
type connection interface {
	read(ctx context.Context, key, n int) ([]int64, error)
	write(ctx context.Context, key, n int, value int64) error
	Close() error
}

// kind is a kind of medium, with its protocol.
type kind struct {
	name      string
	registers int
	span      int // One request covers at most this many registers.
	dial      func(ctx context.Context, at *machine, name string) (connection, error)
}

var (
	writethrough = &kind{"writethrough", 128, 64, dialNBD(nbdConnection{})}
	volatile     = &kind{"volatile", 128, 64, dialNBD(nbdConnection{flushesReads: true, flushesWrites: true})}
	database     = &kind{"database", 8, 1, dialRedis}
	bucket       = &kind{"bucket", 8, 1, dialS3}
	fileSystem   = &kind{"files", fileCount, 1, dialMount}

	kinds = []*kind{writethrough, volatile, database, bucket, fileSystem}

	// A guest's volume has the default cache mode, and takes the place of every other volatile one. Its client
	// reconnects without replay, as QEMU does, so a write counts once it is acknowledged.
	guest = &kind{"writeback", 128, 64, dialNBD(nbdConnection{flushesReads: true})}
)

func (k *kind) isVolume() bool { return k == writethrough || k == volatile || k == guest }

func blockSize(int64) int { return atoll.BlockSize }

// itemSize returns the length of a key's or an object's value.
func itemSize(value int64) int { return stampSize << (value % 14) }

type nbdConnection struct {
	*nbd.Client
	flushesReads, flushesWrites bool
}

func dialNBD(model nbdConnection) func(context.Context, *machine, string) (connection, error) {
	return func(ctx context.Context, at *machine, name string) (connection, error) {
		c, err := nbd.Dial(ctx, nbd.Address{Network: "unix", Addr: nbdSocket, Export: name}.String(), nbd.DialOptions{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) { return at.net.Dial(ctx, "unix:"+nbdSocket) },
		})
		return nbdConnection{c, model.flushesReads && !strings.Contains(name, "@"), model.flushesWrites}, err
	}
}

// read flushes too, because a crash may take back what a write-back cache has shown.
func (c nbdConnection) read(ctx context.Context, key, n int) (values []int64, err error) {
	data := make([]byte, n*atoll.BlockSize)
	err = c.ReadAt(ctx, data, int64(key)*atoll.BlockSize)
	for i := range n {
		values = append(values, decode(key+i, data[i*atoll.BlockSize:][:atoll.BlockSize], blockSize))
	}
	return values, c.flushIf(ctx, c.flushesReads, err)
}

func (c nbdConnection) write(ctx context.Context, key, n int, value int64) error {
	off := int64(key) * atoll.BlockSize
	if value == 0 {
		return c.flushIf(ctx, c.flushesWrites, c.Zero(ctx, off, int64(n)*atoll.BlockSize, true, false))
	}
	data := make([]byte, 0, n*atoll.BlockSize)
	for i := range n {
		data = append(data, encode(key+i, value, atoll.BlockSize)...)
	}
	return c.flushIf(ctx, c.flushesWrites, c.WriteAt(ctx, data, off, false))
}

func (c nbdConnection) flushIf(ctx context.Context, wanted bool, err error) error {
	if err != nil || !wanted {
		return err
	}
	return c.Flush(ctx)
}

type redisConnection struct {
	net.Conn
	in *bufio.Reader
}

func dialRedis(ctx context.Context, at *machine, name string) (connection, error) {
	conn, err := at.net.Dial(ctx, redisAddr)
	if err != nil {
		return nil, err
	}
	c := redisConnection{conn, bufio.NewReader(conn)}
	if _, err = c.do(ctx, "SELECT", name); err != nil {
		_ = c.Close()
	}
	return c, err
}

// do returns a reply that is a bulk string, and nil for any other.
func (c redisConnection) do(ctx context.Context, args ...string) ([]byte, error) {
	deadline, _ := ctx.Deadline()
	_ = c.SetDeadline(deadline) // The write reports a closed connection.
	request := fmt.Appendf(nil, "*%d\r\n", len(args))
	for _, arg := range args {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(arg), arg)
	}
	if _, err := c.Write(request); err != nil {
		return nil, err
	}
	line, err := c.in.ReadString('\n')
	if err != nil {
		return nil, err
	}
	text := strings.TrimSpace(line[1:])
	if line[0] == '-' {
		return nil, fmt.Errorf("%s: %s", args[0], text)
	}
	n, _ := strconv.Atoi(text)
	if line[0] != '$' || n < 0 {
		return nil, nil
	}
	data := make([]byte, n+2)
	_, err = io.ReadFull(c.in, data)
	return data[:n], err
}

func (c redisConnection) read(ctx context.Context, key, _ int) ([]int64, error) {
	data, err := c.do(ctx, "GET", strconv.Itoa(key))
	if data == nil {
		return []int64{0}, err
	}
	return []int64{decode(key, data, itemSize)}, err
}

func (c redisConnection) write(ctx context.Context, key, _ int, value int64) error {
	if value == 0 {
		return errorOf(c.do(ctx, "DEL", strconv.Itoa(key)))
	}
	return errorOf(c.do(ctx, "SET", strconv.Itoa(key), string(encode(key, value, itemSize(value)))))
}

type s3Connection struct {
	w         *world
	bucket    string
	transport *http.Transport
	versions  map[int][]objectVersion
}

func dialS3(_ context.Context, at *machine, name string) (connection, error) {
	dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return at.net.Dial(ctx, addr) }
	return s3Connection{at.w, strings.Replace(name, "@", "--at--", 1), &http.Transport{DialContext: dial}, map[int][]objectVersion{}}, nil
}

func (c s3Connection) do(ctx context.Context, method, key string, body []byte) ([]byte, error) {
	data, _, err := c.send(ctx, method, key, body)
	return data, err
}

// send is do that also returns the ID of the version, if the bucket has versioning.
func (c s3Connection) send(ctx context.Context, method, key string, body []byte) (data []byte, id string, err error) {
	r, err := http.NewRequestWithContext(ctx, method, "http://"+s3Addr+"/"+c.bucket+"/"+key, bytes.NewReader(body))
	if err != nil {
		return nil, "", err
	}
	r.Header.Set("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")
	reply, err := c.transport.RoundTrip(signer.SignV4(*r, c.w.s3Key, c.w.s3Secret, "", "us-east-1"))
	if err != nil {
		return nil, "", err
	}
	defer reply.Body.Close()
	data, err = io.ReadAll(reply.Body)
	if reply.StatusCode >= 300 {
		_, text, _ := bytes.Cut(data, []byte("<Error>"))
		err = fmt.Errorf("%s: %s: %s", method, reply.Status, text)
	}
	return data, reply.Header.Get("X-Amz-Version-Id"), err
}

func (c s3Connection) read(ctx context.Context, key, _ int) ([]int64, error) {
	data, err := c.do(ctx, http.MethodGet, strconv.Itoa(key), nil)
	if err != nil && bytes.Contains(data, []byte("<Code>NoSuchKey<")) {
		return []int64{0}, nil
	}
	return []int64{decode(key, data, itemSize)}, err
}

func (c s3Connection) write(ctx context.Context, key, _ int, value int64) error {
	if err := c.retireVersion(ctx, key); err != nil {
		return err
	}
	method, body := http.MethodDelete, []byte(nil)
	if value != 0 {
		method, body = http.MethodPut, encode(key, value, itemSize(value))
	}
	_, id, err := c.send(ctx, method, strconv.Itoa(key), body)
	if err == nil && id != "" {
		c.versions[key] = append(c.versions[key], objectVersion{id, value})
	}
	return err
}

func (c s3Connection) Close() error {
	c.transport.CloseIdleConnections()
	return nil
}

func errorOf(_ any, err error) error { return err }
