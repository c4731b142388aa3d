package chaos

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"strconv"

	"github.com/redis/go-redis/v9"

	sdk "github.com/atollstore/atoll"
)

// A registerConn reaches one register. It connects when it is used, and never retries.
type registerConn interface {
	read(ctx context.Context) ([]byte, error)
	write(ctx context.Context, value []byte) error
	disconnect()
}

// registerValue is a line that fills a block, and so does not fit into one packet.
func registerValue(stamp uint64) []byte { return fmt.Appendf(nil, "%-*d\n", blockBytes-1, stamp) }

func parseRegister(value []byte) (uint64, error) {
	stamp, err := strconv.ParseUint(string(bytes.TrimSpace(value)), 10, 64)
	if err != nil || !bytes.Equal(value, registerValue(stamp)) {
		return 0, wrongf("read %d bytes that nobody wrote: %.40q", len(value), value)
	}
	return stamp, nil
}

func (r *Registers) conn(medium string, s *Server) registerConn {
	switch medium {
	case registerVolume:
		return &blockConn{volumeConn: volumeConn{c: r.c, at: s, volume: registerVolume}, offset: int64(r.round) * blockBytes % (16 << 20)}
	case registerDatabase:
		return &keyConn{pool: redisConn{at: s}, key: strconv.Itoa(r.round)}
	}
	return &fileConn{at: s, medium: medium, name: strconv.Itoa(r.round)}
}

// blockConn reaches a block over NBD.
type blockConn struct {
	volumeConn
	offset int64
}

func (b *blockConn) read(ctx context.Context) ([]byte, error) {
	if err := b.connect(ctx); err != nil {
		return nil, err
	}
	value := make([]byte, blockBytes)
	return value, b.conn.ReadAt(ctx, value, b.offset)
}

func (b *blockConn) write(ctx context.Context, value []byte) error {
	if err := b.connect(ctx); err != nil {
		return err
	}
	return b.conn.WriteAt(ctx, value, b.offset, false)
}

// keyConn reaches a key over the Redis protocol.
type keyConn struct {
	pool redisConn
	key  string
	conn *redis.Conn
}

func (k *keyConn) connect(ctx context.Context) error {
	if k.conn != nil {
		return nil
	}
	k.conn = k.pool.redis().Conn()
	return k.conn.Do(ctx, "SELECT", registerDatabase).Err()
}

func (k *keyConn) read(ctx context.Context) ([]byte, error) {
	if err := k.connect(ctx); err != nil {
		return nil, err
	}
	value, err := k.conn.Get(ctx, k.key).Bytes()
	if errors.Is(err, redis.Nil) {
		return nil, wrongf("the key is gone")
	}
	return value, err
}

func (k *keyConn) write(ctx context.Context, value []byte) error {
	if err := k.connect(ctx); err != nil {
		return err
	}
	return k.conn.Set(ctx, k.key, value, 0).Err()
}

func (k *keyConn) disconnect() {
	if k.conn != nil {
		_ = k.conn.Close()
		k.conn = nil
	}
	k.pool.disconnect()
}

// fileConn reaches a file over HTTP.
type fileConn struct {
	at     *Server
	medium string
	name   string
	client *sdk.Client
}

func (f *fileConn) connect(ctx context.Context) (err error) {
	if f.client == nil {
		f.client, err = sdk.Dial(ctx, sdk.Options{Server: f.at.Socket()})
	}
	return err
}

func (f *fileConn) read(ctx context.Context) ([]byte, error) {
	if err := f.connect(ctx); err != nil {
		return nil, err
	}
	value, err := f.client.Files(ctx, f.medium).ReadFile(f.name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, wrongf("the file is gone: %v", err)
	}
	return value, err
}

func (f *fileConn) write(ctx context.Context, value []byte) error {
	if err := f.connect(ctx); err != nil {
		return err
	}
	return f.client.Files(ctx, f.medium).WriteFile(f.name, value, 0o644)
}

func (f *fileConn) disconnect() {
	if f.client != nil {
		_ = f.client.Close()
		f.client = nil
	}
}

// mountConn has a shell open and read a file on a mount; see program for why this process must not.
type mountConn struct {
	path    string
	shell   *exec.Cmd
	ask     io.Writer
	answers io.ReadCloser
}

func (m *mountConn) connect() (err error) {
	if m.shell != nil {
		return nil
	}
	cmd := exec.Command("bash", "-c", `exec 2>&1; while read -r && IFS= read -r line <"$0"; do echo "=$line"; done`, m.path)
	cmd.Env = []string{"LC_ALL=C"}
	if m.ask, err = cmd.StdinPipe(); err != nil {
		return err
	}
	if m.answers, err = cmd.StdoutPipe(); err != nil {
		return err
	}
	if err = cmd.Start(); err == nil {
		m.shell = cmd
	}
	return err
}

func (m *mountConn) read(ctx context.Context) ([]byte, error) {
	if err := m.connect(); err != nil {
		return nil, err
	}
	answers := m.answers
	stop := context.AfterFunc(ctx, func() { _ = answers.Close() })
	defer stop()
	if _, err := io.WriteString(m.ask, "\n"); err != nil {
		return nil, err
	}
	line, err := bufio.NewReader(answers).ReadBytes('\n')
	value, ok := bytes.CutPrefix(line, []byte("="))
	if err == nil && !ok {
		err = errors.New(string(bytes.TrimSpace(line)))
	}
	return value, err
}

func (m *mountConn) write(context.Context, []byte) error { return errors.ErrUnsupported }

// disconnect does not wait for the shell, which cannot die while its mount is paused.
func (m *mountConn) disconnect() {
	if cmd := m.shell; cmd != nil {
		_ = cmd.Process.Kill()
		go func() { _ = cmd.Wait() }()
		m.shell = nil
	}
}
