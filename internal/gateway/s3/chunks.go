package s3

import (
	"bufio"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"hash"
	"io"
	"strconv"
	"strings"
)

// These values of x-amz-content-sha256 announce a body in the encoding aws-chunked.
const (
	signedChunks          = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
	signedChunksTrailer   = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER"
	unsignedChunksTrailer = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
)

// maxTrailerLines bounds what follows the last chunk, empty lines included.
const maxTrailerLines = 16

var errMalformedChunk = invalidRequest("The body is not in the encoding aws-chunked.")

// chunkReader decodes aws-chunked. It returns a chunk's bytes before it has seen all of them, so nothing
// that it returns may take effect before it returns io.EOF (OB1).
type chunkReader struct {
	r      *bufio.Reader
	signer *signer // signer is nil if the chunks are not signed.

	left      int64
	inChunk   bool
	signature string
	sum       hash.Hash
	trailers  map[string]string
	err       error
}

func newChunkReader(r io.Reader, s *signer) *chunkReader {
	return &chunkReader{r: bufio.NewReader(r), signer: s, sum: sha256.New(), trailers: map[string]string{}}
}

// Read implements io.Reader.
func (c *chunkReader) Read(p []byte) (n int, err error) {
	if c.err == nil && c.left == 0 {
		c.err = c.nextChunk()
	}
	if c.err != nil {
		return 0, c.err
	}
	n, c.err = c.r.Read(p[:min(int64(len(p)), c.left)])
	c.left -= int64(n)
	if c.signer != nil {
		c.sum.Write(p[:n])
	}
	if c.err == io.EOF {
		c.err = errIncompleteBody
	}
	return n, c.err
}

// nextChunk ends the present chunk and begins the next. After the last it returns io.EOF.
func (c *chunkReader) nextChunk() error {
	if c.inChunk {
		if end, err := c.line(); err != nil || end != "" {
			return malformedOr(err)
		}
		if err := c.verifyChunk(); err != nil {
			return err
		}
	}
	head, err := c.line()
	if err != nil {
		return malformedOr(err)
	}
	length, extension, _ := strings.Cut(head, ";")
	size, err := strconv.ParseUint(length, 16, 62)
	if err != nil {
		return errMalformedChunk
	}
	c.left, c.inChunk, c.signature = int64(size), true, strings.TrimPrefix(extension, "chunk-signature=")
	if size > 0 {
		return nil
	}
	if err := c.verifyChunk(); err != nil {
		return err
	}
	return c.readTrailers()
}

func malformedOr(err error) error {
	switch {
	case err == io.EOF:
		return errIncompleteBody
	case err == nil, errors.Is(err, bufio.ErrBufferFull):
		return errMalformedChunk
	}
	return err
}

// line returns a line without its end. At io.EOF it returns what there is.
func (c *chunkReader) line() (string, error) {
	line, err := c.r.ReadSlice('\n')
	return strings.TrimRight(string(line), "\r\n"), err
}

func (c *chunkReader) verifyChunk() error {
	s := c.signer
	if s == nil {
		return nil
	}
	text := signatureV4 + "-PAYLOAD\n" + s.context + s.previous + "\n" + emptySHA256 + "\n" + hex.EncodeToString(c.sum.Sum(nil))
	c.sum.Reset()
	if !s.verify(text, c.signature) {
		return errSignature
	}
	return nil
}

// readTrailers reads to the end of the body, and returns io.EOF if all is well. Clients differ in the
// empty lines that they send there.
func (c *chunkReader) readTrailers() error {
	var canonical, signature string
	for range maxTrailerLines {
		line, err := c.line()
		if err != nil && err != io.EOF {
			return malformedOr(err)
		}
		name, value, ok := strings.Cut(line, ":")
		switch name, value = strings.ToLower(name), strings.TrimSpace(value); {
		case line == "":
		case !ok || signature != "":
			return errMalformedChunk
		case name == "x-amz-trailer-signature":
			signature = value
		default:
			c.trailers[name] = value
			canonical += name + ":" + value + "\n"
		}
		if err == nil {
			continue
		}
		if s := c.signer; s != nil && canonical != "" && !s.verify(signatureV4+"-TRAILER\n"+s.context+s.previous+"\n"+hexSHA256(canonical), signature) {
			return errSignature
		}
		return io.EOF
	}
	return errMalformedChunk
}
