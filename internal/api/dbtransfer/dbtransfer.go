package dbtransfer

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// These are the handler's path and the protocol names for the Upgrade header.
const (
	Path           = "/database-transfer"
	ImportProtocol = "atoll-db-import/1"
	ExportProtocol = "atoll-db-export/1"
)

// IdleTimeout is how long the server waits for a client to send or take a frame.
const IdleTimeout = 5 * time.Minute

const maxPayload = 1 << 20

// MaxLost bounds Result.Lost, so that the result fits into a frame.
const MaxLost = 500

// These are the frame types.
const (
	frameFile    = 'f'
	frameData    = 'd'
	frameEnd     = 'e'
	frameResult  = 'r'
	frameFailure = 'x'
)

// Request says what is transferred.
type Request struct {
	Name      string // Name is the database's name. An export also accepts NAME@VERSION.
	Number    int64  // Number is the database number in the files; -1 imports the only one.
	Overwrite bool   // an import replaces what the database has
	Discard   bool   // With Overwrite, the old contents are not saved as a version.
	Lossy     bool   // an import accepts what Atoll cannot keep
	Valkey    bool   // an export has the expiry of hash fields in Valkey's encoding

	AllowHoles bool // An export leaves out the keys that it cannot read.
}

// Address returns the escaped path and query.
func (r Request) Address() string {
	query := url.Values{"name": {r.Name}, "number": {strconv.FormatInt(r.Number, 10)},
		"overwrite": {strconv.FormatBool(r.Overwrite)}, "lossy": {strconv.FormatBool(r.Lossy)}, "valkey": {strconv.FormatBool(r.Valkey)}}
	if r.Discard {
		query.Set("discard", "true")
	}
	if r.AllowHoles {
		query.Set("allow-holes", "true")
	}
	return Path + "?" + query.Encode()
}

// ParseRequest reads the query of an Address.
func ParseRequest(query url.Values) (Request, error) {
	number, err := strconv.ParseInt(query.Get("number"), 10, 32)
	if err != nil || number < -1 {
		return Request{}, fmt.Errorf("database number %.40q: %w", query.Get("number"), atoll.ErrInvalid)
	}
	return Request{Name: query.Get("name"), Number: number, Overwrite: query.Get("overwrite") == "true", Lossy: query.Get("lossy") == "true",
		Valkey: query.Get("valkey") == "true", Discard: query.Get("discard") == "true", AllowHoles: query.Get("allow-holes") == "true"}, nil
}

// Result says what a transfer has done.
type Result struct {
	Database  int64 `json:"database"` // Database is the database number in the files.
	Keys      int64 `json:"keys"`
	Libraries int64 `json:"libraries"`

	// Losses counts the keys and ranges of keys that an export has left out. Lost describes the first MaxLost.
	Losses int64    `json:"losses,omitempty"`
	Lost   []string `json:"lost,omitempty"`

	// Only imports set the fields below.
	Commands           int64   `json:"commands,omitempty"`
	ExpiredKeys        int64   `json:"expiredKeys,omitempty"`
	SkippedDatabases   []int64 `json:"skippedDatabases,omitempty"`
	LostIdempotenceIDs int64   `json:"lostIdempotenceIds,omitempty"`
	LostModuleRecords  int64   `json:"lostModuleRecords,omitempty"`
	Saved              uint64  `json:"saved,omitempty"` // This version has what the import has overwritten.
}

type failure struct {
	Code    string `json:"code"`
	Message string `json:"message"`
	Hint    string `json:"hint,omitempty"`
}

// ErrBroken is the kind of error when the connection ends before the transfer.
var ErrBroken = fmt.Errorf("the connection broke: %w", atoll.ErrUnreachable)

// Conn is one side of a transfer. One goroutine may read while another writes.
type Conn struct {
	nc          net.Conn
	in          *bufio.Reader
	idleTimeout time.Duration

	kind byte // kind is the type of the current frame, or 0 if there is none.
	left int  // left counts the frame's unread payload bytes.
}

// NewConn speaks the protocol on a connection. A positive patience is the timeout of each read and write.
func NewConn(nc net.Conn, idleTimeout time.Duration) *Conn {
	return &Conn{nc: nc, in: bufio.NewReader(nc), idleTimeout: idleTimeout}
}

func (c *Conn) deadline(set func(time.Time) error) {
	if c.idleTimeout > 0 {
		_ = set(time.Now().Add(c.idleTimeout)) // a closed connection fails in the call that follows
	}
}

func broken(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%v: %w", err, ErrBroken)
}

func (c *Conn) send(kind byte, payload []byte) error {
	c.deadline(c.nc.SetWriteDeadline)
	frame := net.Buffers{binary.BigEndian.AppendUint32([]byte{kind}, uint32(len(payload))), payload}
	_, err := frame.WriteTo(c.nc)
	return broken(err)
}

// BeginFile says that the data which follows is that of another file.
func (c *Conn) BeginFile(name string) error { return c.send(frameFile, []byte(name)) }

// Write sends data.
func (c *Conn) Write(p []byte) (int, error) {
	for sent := 0; sent < len(p); sent += maxPayload {
		if err := c.send(frameData, p[sent:min(sent+maxPayload, len(p))]); err != nil {
			return sent, err
		}
	}
	return len(p), nil
}

// End says that all files were sent whole.
func (c *Conn) End() error { return c.send(frameEnd, nil) }

// Finish sends the outcome to the client. It then discards input until the client closes the connection, because a
// reset could keep the client from reading the outcome.
func (c *Conn) Finish(result Result, failed error) {
	kind, outcome := byte(frameResult), any(result)
	if failed != nil {
		kind, outcome = frameFailure, failure{api.KindName(failed), failed.Error(), api.Hint(failed)}
	}
	payload, _ := json.Marshal(outcome) // Encoding numbers and strings cannot fail.
	if c.send(kind, payload) == nil {
		c.deadline(c.nc.SetReadDeadline)
		_, _ = io.Copy(io.Discard, c.in)
	}
}

// advance reads the head of the next frame.
func (c *Conn) advance() error {
	var head [5]byte
	c.deadline(c.nc.SetReadDeadline)
	if _, err := io.ReadFull(c.in, head[:]); err != nil {
		return broken(err)
	}
	size := binary.BigEndian.Uint32(head[1:])
	if size > maxPayload || !strings.Contains("fderx", string(head[:1])) {
		return fmt.Errorf("frame of type %#x and %d bytes: %w", head[0], size, atoll.ErrInvalid)
	}
	c.kind, c.left = head[0], int(size)
	return nil
}

// Read returns data, and io.EOF at a frame of another type.
func (c *Conn) Read(p []byte) (int, error) {
	for c.kind == 0 || c.kind == frameData && c.left == 0 {
		if err := c.advance(); err != nil {
			return 0, err
		}
	}
	if c.kind != frameData {
		return 0, io.EOF
	}
	n, err := c.in.Read(p[:min(len(p), c.left)])
	c.left -= n
	return n, broken(err)
}

// control returns the next frame, which must not be data.
func (c *Conn) control() (kind byte, payload []byte, err error) {
	if _, err := c.Read(make([]byte, 1)); err == nil {
		return 0, nil, fmt.Errorf("data where none is expected: %w", atoll.ErrInvalid)
	} else if !errors.Is(err, io.EOF) {
		return 0, nil, err
	}
	kind, payload = c.kind, make([]byte, c.left)
	c.kind, c.left = 0, 0
	_, err = io.ReadFull(c.in, payload)
	return kind, payload, broken(err)
}

// NextFile returns the next file of an import, and io.EOF after the client's End. The file before
// must have been read to its end.
func (c *Conn) NextFile() (name string, content io.Reader, err error) {
	switch kind, payload, err := c.control(); {
	case err != nil:
		return "", nil, err
	case kind == frameFile:
		return string(payload), c, nil
	case kind == frameEnd:
		return "", nil, io.EOF
	default:
		return "", nil, fmt.Errorf("frame of type %q from a client: %w", kind, atoll.ErrInvalid)
	}
}

// Outcome waits for the server's result or error. All data must have been read.
func (c *Conn) Outcome() (result Result, err error) {
	var f failure
	switch kind, payload, err := c.control(); {
	case err != nil:
		return result, err
	case kind == frameResult && json.Unmarshal(payload, &result) == nil:
		return result, nil
	case kind == frameFailure && json.Unmarshal(payload, &f) == nil:
		return result, api.Told(f.Code, f.Message, f.Hint)
	default:
		return result, fmt.Errorf("frame of type %q from a server: %w", kind, atoll.ErrInvalid)
	}
}
