package http

import (
	"fmt"
	"strconv"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/medium/fs"
)

const dayLong = 24 * time.Hour

// trash tells for how long a file system keeps what is removed.
func (q *request) trash() error {
	return q.answer(files.Trash{Days: int(q.c.Trash() / dayLong)})
}

// setTrash answers PATCH: it sets that, or puts back what was removed in an hour.
func (q *request) setTrash() error {
	query := q.r.URL.Query()
	if hour := query.Get("back"); hour != "" {
		if err := q.confirmReturn(q.name, ""); err != nil {
			return err
		}
		back, left, err := q.c.PutBack(q.ctx, hour, q.CopyLabel)
		if err != nil {
			return q.about("", err)
		}
		return q.answer(files.Trash{Days: int(q.c.Trash() / dayLong), Back: back, Left: left})
	}
	days, err := strconv.ParseUint(query.Get("days"), 10, 15)
	if err != nil {
		return invalid("days (want a number up to 32767, or 0 to keep nothing)", query.Get("days"))
	}
	keep := time.Duration(days) * dayLong
	if keep < q.c.Trash() {
		hours, err := q.c.TrashHours()
		if err != nil {
			return q.about(fs.TrashDir, err)
		}
		summary := fmt.Sprintf("permanently delete sooner what %s:/%s keeps of %s", q.name, fs.TrashDir, api.Counted(len(hours), "hour", "hours"))
		if err := api.RefuseUnconfirmed(q.r, api.NewLoss(summary, hours, len(hours))); err != nil {
			return err
		}
	}
	if err := q.c.SetTrash(keep); err != nil {
		return q.about("", err)
	}
	q.note("keep deleted files of file system for %dd", days)
	return q.trash()
}

// confirmReturn refuses an unconfirmed request that brings files back only for a rule to delete them again.
func (q *request) confirmReturn(name, path string) error {
	if q.RestoreLoss == nil {
		return nil
	}
	loss, err := q.RestoreLoss(q.ctx, name, path)
	if err != nil {
		return err
	}
	return api.RefuseUnconfirmed(q.r, loss)
}
