// Package diskimage recognizes, reads and writes the files in which disks travel: raw images, qcow2
// and rbd's export format 2, each plain or compressed.
//
// Open recognizes input by its content. What it knows but cannot read is a *ForeignError with the
// command that converts it; what it does not know is a raw disk. Damaged or truncated input is
// ErrInvalid and never reads as an early end or as zeros, as far as its format can tell: a raw
// image has no structure, and qcow2 has no checksums.
//
// The package opens no file that an image names.
package diskimage
