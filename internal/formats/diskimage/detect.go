package diskimage

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// headSize is how much of its start identifies a file.
	headSize = 4096
	// footerSize is how much of its end identifies a file that starts like a raw disk.
	footerSize = 512

	gzipMagic  = "\x1f\x8b\x08"
	xzMagic    = "\xfd7zXZ\x00"
	zstdMagic  = "\x28\xb5\x2f\xfd"
	bzip2Magic = "BZh"
	rbdMagic   = "rbd image v2\n"
)

// ForeignError refuses input that is not a raw disk and that Atoll cannot read as an image.
type ForeignError struct {
	What string // What names the format, such as "a VMDK image".
	// Command is the shell command that converts, unpacks or imports the input, or "". In it, {file}
	// stands for the uncompressed input, {option} for the same within qemu's options, {raw} for the
	// image that the command makes, and {name} for the medium.
	Command string
	// Layers are the compressions around the input, outermost first.
	Layers []Compression
}

// Error implements error.
func (e *ForeignError) Error() string { return "it is " + e.What }

// Unwrap returns the error's kind.
func (e *ForeignError) Unwrap() error { return atoll.ErrUnsupported }

// convertible returns the refusal of an image that one of qemu's drivers reads.
func convertible(what, driver string) *ForeignError {
	return &ForeignError{What: what, Command: "qemu-img convert -f " + driver + " -O raw {file} {raw}"}
}

// damaged returns the error for input that breaks the rules of its format.
func damaged(kind, format string, args ...any) error {
	return fmt.Errorf("damaged or truncated %s data: %s: %w", kind, fmt.Sprintf(format, args...), atoll.ErrInvalid)
}

// window is some bytes of a file.
type window []byte

// has reports whether one of the magic strings is at off.
func (w window) has(off int, magics ...string) bool {
	for _, magic := range magics {
		if off <= len(w) && bytes.HasPrefix(w[off:], []byte(magic)) {
			return true
		}
	}
	return false
}

// within reports whether the byte at off is between low and high.
func (w window) within(off int, low, high byte) bool {
	return off < len(w) && w[off] >= low && w[off] <= high
}

// detectCompression returns the compression that starts with head, or "".
func detectCompression(head window) Compression {
	switch {
	case head.has(0, gzipMagic) && !head.within(3, 0x20, 0xff): // No reserved flag is set.
		return Gzip
	case head.has(0, xzMagic):
		return XZ
	case head.has(0, zstdMagic), head.within(0, 0x50, 0x5f) && head.has(1, "\x2a\x4d\x18"): // pzstd starts with a skippable frame
		return Zstd
	case head.has(0, bzip2Magic) && head.within(3, '1', '9'):
		return Bzip2
	}
	return ""
}

// detectContainer returns the container that starts with head; Raw if it knows none.
func detectContainer(head window) Container {
	switch {
	case head.has(0, qcow2Magic):
		return QCOW2
	case head.has(0, rbdMagic):
		return RBD
	}
	return Raw
}

// cutInMagic reports whether a whole file is only the start of a format's magic string.
func cutInMagic(file window) bool {
	for _, magic := range []string{gzipMagic, xzMagic, zstdMagic, bzip2Magic + "1", qcow2Magic, rbdMagic} {
		if len(file) >= 2 && len(file) < len(magic) && strings.HasPrefix(magic, string(file)) {
			return true
		}
	}
	return false
}

// foreignImage recognizes the disk images that other programs convert.
func foreignImage(head window) *ForeignError {
	switch {
	case head.has(0, "KDMV", "COWD", "# Disk DescriptorFile"):
		return convertible("a VMDK image", "vmdk")
	case head.has(0, "vhdxfile"):
		return convertible("a VHDX image", "vhdx")
	case head.has(0, "conectix"):
		return convertible("a VHD image", "vpc")
	case head.has(64, "\x7f\x10\xda\xbe"):
		return convertible("a VDI image", "vdi")
	case head.has(0, "QED\x00"):
		return convertible("a QED image", "qed")
	case head.has(0, "WithoutFreeSpace", "WithouFreSpacExt"):
		return convertible("a Parallels image", "parallels")
	case head.has(0, "Bochs Virtual HD Image"):
		return convertible("a Bochs image", "bochs")
	case head.has(0, "#!/bin/sh\n#V2.0 Format\n"):
		return convertible("a cloop image", "cloop")
	case head.has(0, "\x3a\xff\x26\xed"):
		return &ForeignError{What: "an Android sparse image", Command: "simg2img {file} {raw}"}
	case head.has(0, "partclone-image"):
		return &ForeignError{What: "a Partclone image", Command: "partclone.restore --restore_raw_file -s {file} -o {raw}"}
	case head.has(0, "VMA\x00"):
		return &ForeignError{What: "a Proxmox backup", Command: "vma extract {file} {file}.disks"}
	case head.has(0, "shdw"):
		return &ForeignError{What: "an Apple sparse image"}
	case head.has(0, "EVF\x09\x0d\x0a\xff\x00"):
		return &ForeignError{What: "an EWF image"}
	}
	return nil
}

// foreignFile recognizes archives, other compressions, and files that hold no disk.
func foreignFile(head window) *ForeignError {
	switch {
	case head.has(0, "rbd diff v1\n"):
		return &ForeignError{What: "a diff, not a whole image", Command: "atoll volume import-diff {file} {name}"}
	case head.has(0, "rbd diff v2\n"):
		return &ForeignError{What: "one diff out of an image with versions"}
	case head.has(0, "REDIS") && head.within(5, '0', '9'), head.has(0, "VALKEY") && head.within(6, '0', '9'):
		return &ForeignError{What: "a Redis dump", Command: "atoll db import {file} {name}"}
	case head.has(0, "*2\r\n$6\r\nSELECT\r\n"), head.has(0, "#TS:") && bytes.Contains(head, []byte("\r\n*")):
		return &ForeignError{What: "a Redis append-only file", Command: "atoll db import {file} {name}"}
	case head.has(0, "ATMB") && head.has(5, "\x00\x00\x00"):
		return &ForeignError{What: "a backup of a cluster's metadata"}
	case head.has(0, "atoll crc32c "):
		return &ForeignError{What: "the checksum file of an export"}
	case head.has(257, "ustar\x00", "ustar  \x00"):
		return &ForeignError{What: "a tar archive", Command: "tar -xf {file}"}
	case head.has(0, "PK\x03\x04"):
		return &ForeignError{What: "a zip archive", Command: "unzip {file}"}
	case head.has(0, "7z\xbc\xaf\x27\x1c"):
		return &ForeignError{What: "a 7z archive", Command: "7z x {file}"}
	case head.has(0, "Rar!\x1a\x07"):
		return &ForeignError{What: "a RAR archive", Command: "unrar x {file}"}
	case head.has(0, "\x04\x22\x4d\x18", "\x02\x21\x4c\x18"):
		return &ForeignError{What: "compressed with lz4", Command: "lz4 -dc {file} > {raw}"}
	case head.has(0, "LZIP\x01"):
		return &ForeignError{What: "compressed with lzip", Command: "lzip -dc {file} > {raw}"}
	case head.has(0, "\x89LZO\x00\r\n\x1a\n"):
		return &ForeignError{What: "compressed with lzop", Command: "lzop -dc {file} > {raw}"}
	case head.has(0, "\x5d\x00\x00") && head.has(5, "\xff\xff\xff\xff\xff\xff\xff\xff"):
		return &ForeignError{What: "compressed with lzma", Command: "xz -dc --format=lzma {file} > {raw}"}
	case window(bytes.ToLower(bytes.TrimLeft(head, " \t\r\n"))).has(0, "<!doctype html", "<html", "<?xml"):
		return &ForeignError{What: "an HTML or XML document, perhaps the error page of a download"}
	}
	return nil
}

// foreignFooter recognizes the images that only their last footerSize bytes identify.
func foreignFooter(footer window) *ForeignError {
	switch {
	case footer.has(0, "conectix") && footer.has(12, "\x00\x01\x00\x00"):
		return convertible("a VHD image", "vpc")
	case footer.has(0, "koly\x00\x00\x00\x04\x00\x00\x02\x00"):
		return convertible("a DMG image", "dmg")
	}
	return nil
}
