package resp

import (
	"bufio"
	"bytes"
	"testing"
)

func TestSkipReplies(t *testing.T) {
	const four = "+OK\r\n$4\r\n\r\n-x\r\n%1\r\n:1\r\n*2\r\n_\r\n$-1\r\n$0\r\n\r\n"
	if rest, ok := skipReplies([]byte(four+":5\r\n"), 4); !ok || string(rest) != ":5\r\n" {
		t.Errorf("got %q, %v", rest, ok)
	}
	for n := range len(four) {
		if _, ok := skipReplies([]byte(four[:n]), 4); ok {
			t.Errorf("%q counts as four replies", four[:n])
		}
	}
	if _, ok := skipReplies([]byte("-"+movedOn+"\r\n"), 1); ok {
		t.Error("an error was skipped")
	}
}

// The loop and the goroutines agree on where a reply ends.
func FuzzSkipReplies(f *testing.F) {
	f.Add([]byte("*2\r\n$1\r\na\r\n%1\r\n,1.5\r\n#t\r\n+OK\r\n"))
	f.Add([]byte("$9223372036854775807\r\n"))
	f.Fuzz(func(t *testing.T, p []byte) {
		if rest, ok := skipReplies(p, 1); ok {
			reply, err := appendReply(nil, bufio.NewReader(bytes.NewReader(p)))
			if err != nil || len(reply)+len(rest) != len(p) {
				t.Errorf("read %q, %v, but %q is left", reply, err, rest)
			}
		}
	})
}
