package http

import (
	"strings"

	"github.com/atollstore/atoll/internal/api/files"
)

// keepAttributes gives an uploaded file what a write into the file at old would have kept.
func (q *request) keepAttributes(old place, ino uint64) error {
	if !old.got || !old.attr.IsRegular() || old.attr.Ino == ino {
		return nil
	}
	return q.c.KeepAttributes(old.attr.Ino, ino, true)
}

// finishPieces makes an upload in pieces, which ends with a MOVE, keep as much as a PUT. It ignores other moves.
func (q *request) finishPieces(from, to place) error {
	isUpload := strings.HasPrefix(from.name, files.PartPrefix) && from.attr.IsRegular() && from.attr.Nlink == 1
	if !isUpload || q.r.Header.Get("Overwrite") == "F" {
		return nil
	}
	if err := q.refresh(&to); err != nil {
		return err
	}
	return q.keepAttributes(to, from.attr.Ino)
}
