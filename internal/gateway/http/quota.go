package http

import (
	nethttp "net/http"
	"strconv"

	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// bounded returns what the quota of a request is for: the directory, or a user.
func (q *request) bounded() (uint64, error) {
	if user := q.r.URL.Query().Get("user"); user != "" {
		uid, err := strconv.ParseUint(user, 10, 32)
		if err != nil {
			return 0, invalid("user (want a number, as printed by id -u)", user)
		}
		return fs.OfUser(uint32(uid)), nil
	}
	p, err := q.there(q.path, true)
	if err == nil && !p.attr.IsDir() {
		err = q.about(q.path, fs.ErrNotDir)
	}
	return p.attr.Ino, err
}

// quota tells a quota and what is used of it.
func (q *request) quota() error {
	id, err := q.bounded()
	if err != nil {
		return err
	}
	quota, u, err := q.c.Quota(q.ctx, id)
	if err != nil {
		return q.about(q.path, err)
	}
	return q.answer(files.Quota{
		Bytes: quota.Bytes, Files: quota.Files,
		Used: files.Usage{Files: u.Files, Dirs: u.Dirs, Size: u.Size, Bytes: u.Bytes},
	})
}

// setQuota answers PATCH with a quota.
func (q *request) setQuota() error {
	id, err := q.bounded()
	if err != nil {
		return err
	}
	var quota fs.Quota
	for name, p := range map[string]*int64{"bytes": &quota.Bytes, "files": &quota.Files} {
		text := q.r.URL.Query().Get(name)
		if *p, err = strconv.ParseInt(text, 10, 64); err != nil || *p < 0 {
			return invalid(name, text)
		}
	}
	if err := q.c.SetQuota(id, quota); err != nil {
		return q.about(q.path, err)
	}
	q.note("set a quota within file system to %d bytes and %d files", quota.Bytes, quota.Files)
	q.w.WriteHeader(nethttp.StatusNoContent)
	return nil
}
