package s3

import (
	"cmp"
	"crypto/md5"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"hash"
	"io"
	"strconv"
	"strings"
	"sync"
)

// parallelHashing is the size from which a piece is hashed beside its write.
const parallelHashing = 256 << 10

// payload is content on its way in, with all that the client has claimed about it.
type payload struct {
	io.Reader
	size             int64 // size is negative if it is unknown.
	minSize, maxSize int64
	chunks           *chunkReader
	got              int64

	md5, sha256, sum    hash.Hash // The last two may be nil.
	wantMD5, wantSHA256 string    // These are raw bytes, or empty.
	checksum            checksum  // Its value is the stated one until verify has passed.
	trailer             string    // trailer names the line after the chunks that has the value.
}

func newPayload(r io.Reader, size, maxSize int64) *payload {
	return &payload{Reader: r, size: size, maxSize: maxSize, md5: md5.New()}
}

// compute has the payload get a checksum, unless a is empty.
func (p *payload) compute(a algorithm) error {
	switch {
	case a == "" || a == p.checksum.algorithm:
	case p.checksum.algorithm != "":
		return invalidRequest("The checksum must be %s, not %s.", a, p.checksum.algorithm)
	default:
		p.checksum.algorithm, p.checksum.form, p.sum = a, fullObject, a.new()
	}
	return nil
}

// openPayload prepares to read a body of at most the given size.
func (q *request) openPayload(maxSize int64) (*payload, error) {
	p := newPayload(q.body.open(), q.r.ContentLength, maxSize)
	switch mode := q.header.Get(headerPayload); mode {
	case "", unsignedPayload:
	case signedChunks, signedChunksTrailer, unsignedChunksTrailer:
		size, err := strconv.ParseUint(q.header.Get("X-Amz-Decoded-Content-Length"), 10, 62)
		if err != nil {
			return nil, refuse(411, "MissingContentLength", "A body in chunks needs the header x-amz-decoded-content-length.")
		}
		p.chunks = newChunkReader(p.Reader, nil)
		if mode != unsignedChunksTrailer {
			if q.signer == nil {
				return nil, errAccessDenied
			}
			seed := *q.signer // A retry begins with the request's signature again.
			p.chunks.signer = &seed
		}
		p.Reader, p.size = p.chunks, int64(size)
	default:
		raw, err := hex.DecodeString(mode)
		if err != nil || len(raw) != sha256.Size {
			return nil, invalidArgument("x-amz-content-sha256 must be a SHA-256 in hexadecimal digits, %s, or a STREAMING mode of %s.", unsignedPayload, signatureV4)
		}
		p.sha256, p.wantSHA256 = sha256.New(), string(raw)
	}
	if p.size > maxSize {
		return nil, errTooLarge
	}
	return p, q.expectDigests(p)
}

// expectDigests gives a payload the MD5 and the checksum that the request states.
func (q *request) expectDigests(p *payload) error {
	if values := q.header.Values("Content-Md5"); len(values) > 0 {
		raw, err := base64.StdEncoding.DecodeString(values[0])
		if err != nil || len(raw) != md5.Size {
			return refuse(400, "InvalidDigest", "Content-MD5 is not an MD5 in base64.")
		}
		p.wantMD5 = string(raw)
	}
	if q.op.name == "CompleteMultipartUpload" { // Its checksum is that of the object.
		return nil
	}
	stated, err := statedChecksum(q.header)
	if err != nil {
		return err
	}
	p.trailer = strings.ToLower(q.header.Get("X-Amz-Trailer"))
	if p.trailer != "" && p.chunks == nil {
		return invalidRequest("A trailer needs a body in the encoding aws-chunked.")
	}
	for _, name := range []string{string(stated.algorithm), strings.TrimPrefix(p.trailer, "x-amz-checksum-"), q.header.Get("X-Amz-Sdk-Checksum-Algorithm")} {
		a, err := parseAlgorithm(name)
		if err = cmp.Or(err, p.compute(a)); err != nil {
			return err
		}
	}
	p.checksum.value = stated.value
	return nil
}

// consume passes the content through buf to write, and verifies it. If it fails, what was written must be discarded.
func (p *payload) consume(buf []byte, write func(piece []byte, off int64) error) error {
	for {
		n, err := fill(p, buf)
		switch {
		case err != nil && err != io.EOF:
			return err
		case p.got+int64(n) > p.maxSize:
			return errTooLarge
		case p.size >= 0 && p.got+int64(n) > p.size:
			return errIncompleteBody
		}
		if n > 0 {
			if err := p.hashBeside(buf[:n], write); err != nil {
				return err
			}
		}
		p.got += int64(n)
		if err == io.EOF {
			return p.verify()
		}
	}
}

func (p *payload) hashBeside(piece []byte, write func([]byte, int64) error) error {
	if len(piece) < parallelHashing {
		p.md5.Write(piece)
	} else {
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { p.md5.Write(piece) })
	}
	for _, h := range []hash.Hash{p.sha256, p.sum} {
		if h != nil {
			h.Write(piece)
		}
	}
	return write(piece, p.got)
}

func (p *payload) verify() error {
	switch {
	case p.size >= 0 && p.got != p.size:
		return errIncompleteBody
	case p.got < p.minSize:
		return refuse(400, "EntityTooSmall", "The upload is below the smallest allowed size.")
	case p.sha256 != nil && string(p.sha256.Sum(nil)) != p.wantSHA256:
		return refuse(400, "XAmzContentSHA256Mismatch", "The body does not match x-amz-content-sha256.")
	case p.wantMD5 != "" && string(p.md5.Sum(nil)) != p.wantMD5:
		return refuse(400, "BadDigest", "The body does not match Content-MD5.")
	case p.sum == nil:
		return nil
	}
	stated := []string{p.checksum.value}
	if p.trailer != "" {
		stated = append(stated, p.chunks.trailers[p.trailer])
		if stated[1] == "" {
			return refuse(400, "MalformedTrailerError", "The trailer %s is missing.", p.trailer)
		}
	}
	p.checksum.value = base64.StdEncoding.EncodeToString(p.sum.Sum(nil))
	for _, value := range stated {
		if value != "" && value != p.checksum.value {
			return refuse(400, "BadDigest", "The body does not match its %s.", p.checksum.algorithm)
		}
	}
	return nil
}

// etag returns the MD5 of a verified payload.
func (p *payload) etag() string { return hex.EncodeToString(p.md5.Sum(nil)) }

// readAll returns a verified body of at most limit bytes.
func (q *request) readAll(limit int64) (text []byte, err error) {
	p, err := q.openPayload(limit)
	if err == nil {
		size := p.size
		if size < 0 {
			size = limit
		}
		err = q.reserve(3 * size) // The text grows by copying, and is then decoded.
	}
	if err == nil {
		defer q.claim.WatchStall(q.body.interrupt)()
		err = p.consume(make([]byte, 4<<10), func(piece []byte, _ int64) error {
			text = append(text, piece...)
			return nil
		})
	}
	if err == errTooLarge {
		err = refuse(400, "MaxMessageLengthExceeded", "The body exceeds %d bytes.", limit)
	}
	if err != nil {
		return nil, err
	}
	return text, q.confirmKey(q.ctx)
}
