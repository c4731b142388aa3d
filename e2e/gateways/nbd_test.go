package gateways_test

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/nbd"
)

// nbdDriver presents users' certificates. Permissions are checked during the handshake, so its operations are the
// options; the commands need an open export.
type nbdDriver struct{}

func (nbdDriver) traits() traits {
	return traits{kind: "volume", follows: true, address: func(s *server) string { return s.nbd }}
}

func (nbdDriver) dial(ctx context.Context, at target) (client, error) {
	c, err := nbd.Dial(ctx, "nbds://"+at.nbd+"/"+at.medium, nbd.DialOptions{TLS: at.user.tls()})
	return nbdClient{c}, err
}

type nbdClient struct{ *nbd.Client }

func (c nbdClient) put(ctx context.Context, value string) error {
	return c.WriteAt(ctx, fmt.Appendf(nil, "%-512s", value), 0, true)
}

func (c nbdClient) get(ctx context.Context) (string, error) {
	sector := make([]byte, 512)
	err := c.ReadAt(ctx, sector, 0)
	return strings.TrimSpace(string(sector)), err
}

func (c nbdClient) close() { _ = c.Close() }

// These are the options and replies of the NBD protocol.
const (
	optExportName = 1
	optAbort      = 2
	optList       = 3
	optStartTLS   = 5
	optInfo       = 6
	optGo         = 7
	optStructured = 8
	optListMeta   = 9
	optSetMeta    = 10

	repAck         = 1
	repError       = 1 << 31
	repUnsupported = repError | 1
	repPolicy      = repError | 2
)

// handshake is a connection on which options can be sent, over TLS and with structured replies.
type handshake struct{ net.Conn }

func greetNBD(ctx context.Context, at target) (*handshake, error) {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", at.nbd)
	if err != nil {
		return nil, err
	}
	h := &handshake{conn}
	_, err = io.ReadFull(h, make([]byte, 18))
	if err == nil {
		_, err = h.Write([]byte{0, 0, 0, 3}) // The flags are FIXED_NEWSTYLE and NO_ZEROES.
	}
	if err == nil {
		_, _, err = h.option(optStartTLS, nil)
	}
	if err == nil {
		h.Conn = tls.Client(conn, at.user.tls())
		_, _, err = h.option(optStructured, nil)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return h, nil
}

func (h *handshake) send(option uint32, data []byte) error {
	request := binary.BigEndian.AppendUint32([]byte("IHAVEOPT"), option)
	_, err := h.Write(append(binary.BigEndian.AppendUint32(request, uint32(len(data))), data...))
	return err
}

// option sends an option and returns the type of its last reply and the data of all replies.
func (h *handshake) option(option uint32, data []byte) (last uint32, replies string, err error) {
	if err := h.send(option, data); err != nil {
		return 0, "", err
	}
	for last != repAck && last&repError == 0 {
		var head [20]byte
		if _, err := io.ReadFull(h, head[:]); err != nil {
			return 0, replies, err
		}
		body := make([]byte, binary.BigEndian.Uint32(head[16:]))
		if _, err := io.ReadFull(h, body); err != nil {
			return 0, replies, err
		}
		last, replies = binary.BigEndian.Uint32(head[12:]), replies+string(body)
	}
	return last, replies, nil
}

// named is the data of an option that names an export and has an empty list behind it.
func named(export string, countBytes int) []byte {
	data := append(binary.BigEndian.AppendUint32(nil, uint32(len(export))), export...)
	return append(data, make([]byte, countBytes)...)
}

// tryOption sends an option on a connection of its own.
func tryOption(ctx context.Context, at target, option uint32, export string) (string, error) {
	h, err := greetNBD(ctx, at)
	if err != nil {
		return "", err
	}
	defer h.Close()
	var data []byte
	switch option {
	case optExportName: // The server can refuse this option only by hanging up.
		if err := h.send(option, []byte(export)); err != nil {
			return "", err
		}
		if _, err := h.Read(make([]byte, 1)); err != nil {
			return "", denied(err)
		}
		return "", nil
	case optInfo, optGo:
		data = named(export, 2)
	case optListMeta, optSetMeta:
		data = named(export, 4)
	}
	last, replies, err := h.option(option, data)
	if last == repPolicy {
		err = denied(replies)
	}
	return replies, err
}

// operations returns each option that names an export, with each form of name.
func (nbdDriver) operations(t *testing.T, at target) (all []operation) {
	withExport := []uint32{optExportName, optInfo, optGo, optListMeta, optSetMeta}
	h, err := greetNBD(t.Context(), at)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	for option := uint32(1); option < 64; option++ {
		if slices.Contains(withExport, option) || slices.Contains([]uint32{optAbort, optList, optStartTLS, optStructured}, option) {
			continue
		}
		if last, _, err := h.option(option, nil); last != repUnsupported {
			t.Errorf("the server knows option %d and the driver does not (reply %#x, %v)", option, last, err)
		}
	}
	var key string // This is the key of a volume that the other user may use.
	for _, url := range must(t, at.root.Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: at.own}).Urls {
		if address, err := nbd.ParseURI(url); err == nil && strings.Contains(address.Export, "@@") {
			_, key, _ = strings.Cut(address.Export, "@@")
		}
	}
	if key == "" {
		t.Fatalf("no address of %s has a key", at.own)
	}
	for _, option := range withExport {
		for _, suffix := range []string{"", "@cur", "@1", "@last", "@@" + key, "@1@@" + key, "@@0123456789abcdef"} {
			all = append(all, operation{name: fmt.Sprintf("option %d on %s%s", option, at.medium, suffix), try: func(ctx context.Context) (string, error) {
				return tryOption(ctx, at, option, at.medium+suffix)
			}})
		}
	}
	return append(all, operation{"list", true, func(ctx context.Context) (string, error) { return tryOption(ctx, at, optList, "") }})
}

// oversize announces a write of 1 GiB. The server hangs up without waiting for it.
func (d nbdDriver) oversize(ctx context.Context, at target) error {
	h, err := d.hold(ctx, at)
	if err != nil {
		return err
	}
	defer h.Close()
	write := struct {
		Magic          uint32
		Flags, Command uint16
		Cookie, Offset uint64
		Length         uint32
	}{Magic: 0x25609513, Command: 1, Length: 1 << 30}
	if err := binary.Write(h, binary.BigEndian, write); err != nil {
		return err
	}
	_, _ = io.Copy(io.Discard, h) // This reads until the server hangs up, with or without ending TLS first.
	return nil
}

func (nbdDriver) hold(ctx context.Context, at target) (net.Conn, error) {
	h, err := greetNBD(ctx, at)
	if err != nil || at.user.name == "" {
		return h, err
	}
	if last, text, err := h.option(optGo, named(at.medium, 2)); last != repAck {
		return nil, errors.Join(fmt.Errorf("open: %s, %v", text, err), h.Close())
	}
	return h, nil
}
