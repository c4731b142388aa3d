package s3_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/server/clienttest"
)

// announce sends the headers of a PUT without its body, and returns the first answer.
func (b client) announce(target string, size int64, header ...string) response {
	b.t.Helper()
	r := b.sign(b.request("PUT", target, "", append(header, "X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD")...))
	var head strings.Builder
	fmt.Fprintf(&head, "PUT %s HTTP/1.1\r\nHost: %s\r\nContent-Length: %d\r\n", r.URL.RequestURI(), b.addr, size)
	noError(b.t, r.Header.Write(&head))
	conn, err := net.DialTimeout("tcp", b.addr, clienttest.Timeout)
	noError(b.t, err)
	defer conn.Close()
	noError(b.t, conn.SetDeadline(time.Now().Add(clienttest.Timeout)))
	clienttest.Succeeds(b.t)(io.WriteString(conn, head.String()+"\r\n"))
	resp, err := http.ReadResponse(bufio.NewReader(conn), r)
	noError(b.t, err)
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	noError(b.t, err)
	return response{resp.StatusCode, resp.Header, string(text)}
}

func (c *cluster) tooLarge(t *testing.T) {
	const limit = 5 << 30
	b := c.bucket(t, "too-large")
	files, leave := c.files(t, b.bucket)
	defer leave()
	usage := func() string {
		used, err := files.Usage(t.Context(), fs.Root)
		noError(t, err)
		return fmt.Sprintf("%d bytes in %d files and %d directories", used.Size, used.Files, used.Dirs)
	}
	upload := "parts?uploadId=" + b.createUpload("parts")
	targets, before := []string{"dir/k", upload + "&partNumber=1"}, usage()
	for _, target := range targets {
		for _, at := range []client{b, b.at(c.primary)} {
			for _, header := range [][]string{{"Expect", "100-continue"}, nil} {
				if got := at.announce(target, limit+1, header...); got.status != 400 || got.field("Code") != "EntityTooLarge" {
					t.Fatalf("PUT %s with %q: status %d: %s", target, header, got.status, got.body)
				}
			}
			at.want("EntityTooLarge", "PUT", target, "0\r\n\r\n",
				"X-Amz-Content-Sha256", "STREAMING-UNSIGNED-PAYLOAD-TRAILER", "X-Amz-Decoded-Content-Length", fmt.Sprint(int64(limit+1)))
		}
	}
	b.wantList("", "")
	wantEqual(t, "the listed part", b.want(200, "GET", upload, "").field("PartNumber"), "")
	wantEqual(t, "the usage", usage(), before)
	for _, target := range targets {
		wantEqual(t, "the status for the largest "+target, b.announce(target, limit, "Expect", "100-continue").status, http.StatusContinue)
	}
}
