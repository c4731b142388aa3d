package gateways_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"syscall"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/mimei"
)

// contentsDriver is a driver whose usual client needs more than access to a medium's contents.
type contentsDriver interface {
	dialContents(ctx context.Context, at target) (client, error)
}

func (apiDriver) dialContents(ctx context.Context, at target) (client, error) {
	c, err := at.client(at.user)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: at.medium})
	if err != nil {
		return nil, err
	}
	return dialByKey(ctx, v.Urls)
}

func (curveDriver) dialContents(ctx context.Context, at target) (client, error) {
	body, err := curveClient{at}.try(ctx, "open", "/"+at.medium)
	var reply struct{ URLs []string }
	if err == nil {
		err = json.Unmarshal([]byte(body), &reply)
	}
	if err != nil {
		return nil, err
	}
	if len(reply.URLs) == 0 {
		return nil, fmt.Errorf("open: %s", body)
	}
	return dialByKey(ctx, reply.URLs)
}

func dialByKey(ctx context.Context, urls []string) (client, error) {
	i := slices.IndexFunc(urls, func(url string) bool { return strings.HasPrefix(url, "nbd://") })
	if i < 0 {
		return nil, fmt.Errorf("no TCP address among %q", urls)
	}
	c, err := nbd.Dial(ctx, urls[i], nbd.DialOptions{})
	return nbdClient{c}, err
}

// dialContents opens the file only for reading if that is all that the user may do.
func (d mimeiDriver) dialContents(ctx context.Context, at target) (client, error) {
	opened, err := d.dial(ctx, at)
	if !errors.Is(err, mimei.ErrRight) || d.kind != "fs" {
		return opened, err
	}
	c, sid, err := loginMiMei(at)
	if err != nil {
		return nil, err
	}
	handle, err := c.MFOpenByPath(sid, at.medium, "/"+valueFile, 0)
	if err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return &mimeiClient{Client: c, handle: handle, file: true}, nil
}

// These are opcodes of FUSE.
const (
	fuseLookup = 1
	fuseRead   = 15
	fuseWrite  = 16
	fuseFsync  = 20
	fuseInit   = 26
)

// userMount sends a kernel's requests itself, so that each refusal is the server's and no read comes from a cache.
type userMount struct {
	conn     net.Conn
	id, node uint64
}

func (mountDriver) dialContents(ctx context.Context, at target) (client, error) {
	c, err := at.client(at.user)
	if err != nil {
		return nil, err
	}
	conn, err := c.Switch(ctx, files.Address(at.medium, "")+"?uid=0&gid=0", files.UserMountProtocol)
	if err != nil {
		return nil, err
	}
	m := &userMount{conn: conn, node: 1}
	var entry []byte
	if _, err = m.call(fuseInit, "", 7, 31, 0, 0); err == nil {
		entry, err = m.call(fuseLookup, valueFile+"\x00")
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	m.node = binary.NativeEndian.Uint64(entry)
	return m, nil
}

// call sends a request of words followed by text, and skips the notifications before its reply.
func (m *userMount) call(op uint32, text string, words ...uint32) ([]byte, error) {
	const requestHeader, replyHeader = 40, 16
	order, p := binary.NativeEndian, make([]byte, requestHeader)
	m.id += 2
	for _, w := range words {
		p = order.AppendUint32(p, w)
	}
	p = append(p, text...)
	order.PutUint32(p, uint32(len(p)))
	order.PutUint32(p[4:], op)
	order.PutUint64(p[8:], m.id)
	order.PutUint64(p[16:], m.node)
	if _, err := m.conn.Write(p); err != nil {
		return nil, err
	}
	for {
		var head struct {
			Size, Error int32
			ID          uint64
		}
		if err := binary.Read(m.conn, order, &head); err != nil {
			return nil, err
		}
		body := make([]byte, head.Size-replyHeader)
		_, err := io.ReadFull(m.conn, body)
		switch {
		case err != nil, head.ID == m.id && head.Error == 0:
			return body, err
		case head.ID == m.id:
			return nil, syscall.Errno(-head.Error)
		}
	}
}

func (m *userMount) put(_ context.Context, value string) error {
	_, err := m.call(fuseWrite, value, 0, 0, 0, 0, uint32(len(value)), 0, 0, 0, 0, 0)
	if err == nil {
		_, err = m.call(fuseFsync, "", 0, 0, 0, 0)
	}
	return err
}

func (m *userMount) get(context.Context) (string, error) {
	data, err := m.call(fuseRead, "", 0, 0, 0, 0, 512, 0, 0, 0, 0, 0)
	return string(data), err
}

func (m *userMount) close() { _ = m.conn.Close() }
