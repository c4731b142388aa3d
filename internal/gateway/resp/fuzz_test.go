package resp

import (
	"bytes"
	"testing"
)

// requests parses all of a stream that comes in pieces of a size.
func requests(stream []byte, size int) (all [][][]byte, err error) {
	p := parser{}
	p.limit.args, p.limit.bulk = 1000, 1000
	var data []byte
	for len(stream) > 0 {
		n := min(size, len(stream))
		data = append(data, stream[:n]...)
		stream = stream[n:]
		for len(data) > 0 {
			args, n, err := p.next(data)
			if err == errMore {
				break
			}
			if err != nil {
				return all, err
			}
			if n <= 0 || n > len(data) {
				panic("a request of no length, or longer than what there is")
			}
			if len(args) > 0 {
				copied := make([][]byte, len(args))
				for i := range args {
					copied[i] = bytes.Clone(args[i])
				}
				all = append(all, copied)
			}
			data = data[n:]
		}
	}
	return all, nil
}

// However a stream is cut into pieces, it means the same.
func FuzzRequests(f *testing.F) {
	f.Add([]byte("*2\r\n$3\r\nGET\r\n$1\r\na\r\nping\r\n"), 3)
	f.Add([]byte("set a \"x\\x00y\" 'b'\n*0\r\n*1\r\n$-1\r\n"), 1)
	f.Add([]byte("*1\r\n$4\r\nquit\r\n\r\n"), 7)
	f.Fuzz(func(t *testing.T, stream []byte, size int) {
		if len(stream) > 32<<10 { // limits of a line depend on where it is cut
			return
		}
		whole, err1 := requests(stream, max(len(stream), 1))
		cut, err2 := requests(stream, max(size&0xfff, 1))
		if (err1 == nil) != (err2 == nil) || len(whole) != len(cut) {
			t.Fatalf("%d requests, %v; in pieces %d, %v", len(whole), err1, len(cut), err2)
		}
		for i := range whole {
			for j := range whole[i] {
				if !bytes.Equal(whole[i][j], cut[i][j]) {
					t.Fatalf("request %d: %q, in pieces %q", i, whole[i], cut[i])
				}
			}
		}
	})
}

// What RESTORE is given is taken whole or not at all.
func FuzzRestore(f *testing.F) {
	f.Add([]byte("ATKV\x01\x01\x00\x02\x00x\x00\x00\x00\x00"))
	f.Add([]byte("ATKV\x02\x03\x00\x01f\x02\x00x\x81\x01\x00\x00\x00\x00"))
	f.Fuzz(func(t *testing.T, p []byte) {
		unpack(false, p, func(int) {})
		if len(p) > dumpTail { // past the checksum
			unpack(true, sealed(p[:len(p)-dumpTail]), func(int) {})
		}
	})
}
