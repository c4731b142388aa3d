package dbtransfer

import (
	"bytes"
	"errors"
	"io"
	"net"
	"testing"
)

// wire is a connection in memory.
type wire struct {
	net.Conn
	data *bytes.Buffer
}

func (w wire) Read(p []byte) (int, error)  { return w.data.Read(p) }
func (w wire) Write(p []byte) (int, error) { return w.data.Write(p) }

func over(data string) (*Conn, *bytes.Buffer) {
	buf := bytes.NewBufferString(data)
	return NewConn(wire{data: buf}, 0), buf
}

// golden is an import of the files "a" and the empty "b".
const golden = "f\x00\x00\x00\x01a" + "d\x00\x00\x00\x02xy" + "f\x00\x00\x00\x01b" + "e\x00\x00\x00\x00"

// receive reads an import as a server does.
func receive(data string) (files string, err error) {
	c, _ := over(data)
	for {
		name, content, err := c.NextFile()
		if err != nil {
			return files, err
		}
		text, err := io.ReadAll(content)
		if files += name + "=" + string(text) + ";"; err != nil {
			return files, err
		}
	}
}

func TestOnlyAWholeImportEnds(t *testing.T) {
	c, sent := over("")
	err := c.BeginFile("a")
	_, werr := c.Write([]byte("xy"))
	if err := errors.Join(err, werr, c.BeginFile("b"), c.End()); err != nil || sent.String() != golden {
		t.Errorf("sent %q, %v", sent, err)
	}
	if files, err := receive(golden); files != "a=xy;b=;" || err != io.EOF {
		t.Errorf("%s, %v", files, err)
	}
	for n := range len(golden) {
		if _, err := receive(golden[:n]); !errors.Is(err, ErrBroken) || errors.Is(err, io.EOF) {
			t.Errorf("cut to %d bytes: %v", n, err)
		}
	}
}

func FuzzFrames(f *testing.F) {
	f.Add(golden)
	f.Add("r\x00\x00\x00\x0a{\"keys\":1}")
	f.Fuzz(func(t *testing.T, data string) {
		if _, err := receive(data); err == io.EOF && !bytes.Contains([]byte(data), []byte("e\x00")) {
			t.Error("an import has ended without End")
		}
		c, _ := over(data)
		_, _ = c.Outcome()
	})
}
