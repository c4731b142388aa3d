package diskimage

import (
	"fmt"
	"path/filepath"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// Container is how a disk's bytes are laid out in a file.
type Container string

// Atoll reads and writes these containers.
const (
	Raw   Container = "raw"
	QCOW2 Container = "qcow2"
	RBD   Container = "rbd" // RBD is rbd's export format 2: an image with its versions.
)

// Compression is a compressor around a whole file, named by its usual extension.
type Compression string

// Atoll reads these compressions. It writes Gzip and Zstd.
const (
	Gzip  Compression = "gz"
	Zstd  Compression = "zst"
	XZ    Compression = "xz"
	Bzip2 Compression = "bz2"
)

// Program returns the name of the compressor's command.
func (c Compression) Program() string {
	switch c {
	case Gzip:
		return "gzip"
	case Zstd:
		return "zstd"
	case Bzip2:
		return "bzip2"
	}
	return string(c)
}

// compressionNamed returns the compression with that extension or program, or "".
func compressionNamed(word string) Compression {
	for _, c := range []Compression{Gzip, Zstd, XZ, Bzip2} {
		if word == string(c) || word == c.Program() {
			return c
		}
	}
	return ""
}

// Format is a container in a compression. In a request, an empty part is left to the file's
// content or name, except that a Literal format is never compressed.
type Format struct {
	Container   Container
	Compression Compression
}

// Literal reports whether the file's bytes are the disk's.
func (f Format) Literal() bool { return f == Format{Container: Raw} }

// String returns the format as ParseFormat reads it.
func (f Format) String() string {
	return strings.Trim(string(f.Container)+"."+string(f.Compression), ".")
}

// ParseFormat reads a container ("qcow2"), a compression ("gz", "gzip") or both ("raw.zst").
// "auto" and "" request nothing.
func ParseFormat(text string) (Format, error) {
	word := strings.ToLower(text)
	if c := compressionNamed(word); c != "" || word == "" || word == "auto" {
		return Format{Compression: c}, nil
	}
	container, compression, both := strings.Cut(word, ".")
	f := Format{Container(container), compressionNamed(compression)}
	if known := f.Container == Raw || f.Container == QCOW2 || f.Container == RBD; !known || both && f.Compression == "" {
		return Format{}, fmt.Errorf("image format %q: %w", text, atoll.ErrInvalid)
	}
	return f, nil
}

// Name is what the extensions of a file's name promise.
type Name struct {
	Format
	// Filter is the command that compresses standard input as the name says, if Atoll cannot.
	Filter string
	// Foreign is the extension of a container or archive that Atoll does not write.
	Foreign string
	// Driver is what qemu-img takes after -O to write Foreign, if it can.
	Driver string
}

// ParseName reads the extensions of a path. ".rbd" promises nothing: rbd's own exports are raw by
// default.
func ParseName(path string) Name {
	var n Name
	rest := strings.ToLower(filepath.Base(path))
	ext := strings.TrimPrefix(filepath.Ext(rest), ".")
	n.Compression, n.Filter = compressionNamed(ext), filterFor(ext)
	if n.Compression != "" || n.Filter != "" {
		ext = strings.TrimPrefix(filepath.Ext(strings.TrimSuffix(rest, "."+ext)), ".")
	}
	switch ext {
	case "raw":
		n.Container = Raw
	case "qcow2", "qcow":
		n.Container = QCOW2
	case "vmdk", "vhdx", "vdi", "qed":
		n.Foreign, n.Driver = ext, ext
	case "vhd", "vpc":
		n.Foreign, n.Driver = ext, "vpc -o force_size=on" // Otherwise qemu-img rounds the size to a disk geometry.
	case "hds":
		n.Foreign, n.Driver = ext, "parallels"
	case "dmg", "ova", "vma", "tar", "tgz", "txz", "tbz2", "tzst", "zip", "7z", "rar":
		n.Foreign = ext
	default:
		if compressionNamed(ext) != "" || filterFor(ext) != "" { // The file is compressed twice.
			n.Foreign = ext
		}
	}
	return n
}

// filterFor returns the compressor for an extension that Atoll does not write, or "".
func filterFor(ext string) string {
	switch ext {
	case "xz":
		return "xz -T0"
	case "bz2", "bzip2":
		return "bzip2"
	case "lz4", "lzma":
		return ext
	case "lz":
		return "lzip"
	case "lzo":
		return "lzop"
	case "br":
		return "brotli"
	}
	return ""
}
