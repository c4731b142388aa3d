package s3

import (
	"crypto/sha1"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"hash"
	"hash/crc32"
	"hash/crc64"
	"net/http"
	"strconv"
	"strings"
)

const checksumPrefix = "X-Amz-Checksum-"

// These are the two forms of a multipart object's checksum.
const (
	fullObject = "FULL_OBJECT"
	composite  = "COMPOSITE"
)

// crc64NVME is that CRC's polynomial, reflected.
const crc64NVME = 0x9a6c9329ac4bc9b5

// algorithm is a checksum's name in upper case, or empty.
type algorithm string

func algorithms() []algorithm { return []algorithm{"CRC32", "CRC32C", "CRC64NVME", "SHA1", "SHA256"} }

// size returns the length of a checksum in bytes, or 0 for an unknown algorithm.
func (a algorithm) size() int {
	switch a {
	case "CRC32", "CRC32C":
		return 4
	case "CRC64NVME":
		return 8
	case "SHA1":
		return sha1.Size
	case "SHA256":
		return sha256.Size
	}
	return 0
}

func (a algorithm) known() bool    { return a.size() > 0 }
func (a algorithm) header() string { return checksumPrefix + string(a) }

func (a algorithm) new() hash.Hash {
	switch a {
	case "CRC32", "CRC32C":
		return crc32.New(crc32.MakeTable(uint32(a.polynomial())))
	case "CRC64NVME":
		return crc64.New(crc64.MakeTable(crc64NVME))
	case "SHA1":
		return sha1.New()
	}
	return sha256.New()
}

// polynomial returns 0 unless the algorithm is a CRC.
func (a algorithm) polynomial() uint64 {
	switch a {
	case "CRC32":
		return crc32.IEEE
	case "CRC32C":
		return crc32.Castagnoli
	case "CRC64NVME":
		return crc64NVME
	}
	return 0
}

func parseAlgorithm(name string) (algorithm, error) {
	a := algorithm(strings.ToUpper(name))
	if a != "" && !a.known() {
		return "", notImplemented("the checksum %.20q", name)
	}
	return a, nil
}

// checksum is an object's or a part's. An upload's has no value.
type checksum struct {
	algorithm algorithm
	form      string
	value     string // value is in base64. A composite one ends in a dash and the number of parts.
}

// statedChecksum returns the checksum in a request's headers, if any.
func statedChecksum(h http.Header) (c checksum, err error) {
	for _, a := range algorithms() {
		if value := h.Get(a.header()); value != "" {
			if c.algorithm != "" {
				return c, invalidRequest("The request has more than one checksum.")
			}
			c = checksum{a, fullObject, value}
		}
	}
	return c, nil
}

func (c checksum) setHeaders(h http.Header) {
	if c.value != "" {
		h.Set(c.algorithm.header(), c.value)
		h.Set(checksumPrefix+"Type", c.form)
	}
}

func (c checksum) write(d *document) {
	d.optional("Checksum"+string(c.algorithm), c.value)
}

// partSums returns the checksums of parts in binary, one after the other.
func partSums(parts []object) (sums []byte) {
	for _, part := range parts {
		sums, _ = base64.StdEncoding.AppendDecode(sums, []byte(part.checksum.value)) // The gateway has encoded it.
	}
	return sums
}

// partChecksum returns the checksum of one of an object's parts, without a value if it is not known.
func (o object) partChecksum(number int) checksum {
	c, size := checksum{o.checksum.algorithm, o.checksum.form, ""}, o.checksum.algorithm.size()
	if number*size <= len(o.partSums) {
		c.value = base64.StdEncoding.EncodeToString([]byte(o.partSums[(number-1)*size : number*size]))
	}
	return c
}

// combine returns the checksum of an object that consists of parts, which all have one of c's algorithm.
func (c checksum) combine(parts []object) checksum {
	if c.form == composite {
		sum := c.algorithm.new()
		sum.Write(partSums(parts))
		c.value = base64.StdEncoding.EncodeToString(sum.Sum(nil)) + "-" + strconv.Itoa(len(parts))
		return c
	}
	crc, size := uint64(0), c.algorithm.size()
	for i, part := range parts {
		var next uint64
		for _, b := range partSums(parts[i : i+1]) {
			next = next<<8 | uint64(b)
		}
		crc = shiftCRC(crc, part.Size, c.algorithm.polynomial(), 8*size) ^ next
	}
	c.value = base64.StdEncoding.EncodeToString(binary.BigEndian.AppendUint64(nil, crc)[8-size:])
	return c
}

// shiftCRC multiplies a reflected CRC by x^(8n) modulo its polynomial. The CRC of two texts together is the first one's,
// shifted by the second one's length, plus the second one's.
func shiftCRC(crc uint64, n int64, polynomial uint64, width int) uint64 {
	one := uint64(1) << (width - 1)
	times := func(a, b uint64) (product uint64) {
		for bit := one; bit != 0; bit >>= 1 {
			if a&bit != 0 {
				product ^= b
			}
			b = b>>1 ^ polynomial*(b&1)
		}
		return product
	}
	for power := one >> 8; n > 0; n >>= 1 {
		if n&1 != 0 {
			crc = times(crc, power)
		}
		power = times(power, power)
	}
	return crc
}
