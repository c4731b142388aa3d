package offsite

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

// The jobs of remotes are shown as tasks. Their records are in the catalog, so any server answers
// for them. Task.medium stays empty: with it, a medium's owner could see and cancel them.

// JobTask returns the task that shows a job.
func JobTask(j catalog.RemoteJob) *atollv1.Task {
	t := &atollv1.Task{
		Id: j.ID, What: Describe(j), Kind: string(j.Kind), Unit: "bytes", Done: j.Done, Total: j.Total,
		State: api.TaskRunning, Error: j.Error, Started: timestamppb.New(j.Created),
		Remote: &atollv1.RemoteWork{Remote: j.Remote, Medium: j.Name, Version: j.Version, CopyId: j.CopyID, Bytes: j.Bytes, Notes: j.Notes},
	}
	t.Remote.Loss = lossMessage(j.Loss)
	if j.Error != "" {
		t.Remote.Failure = &atollv1.ErrorDetail{Code: j.ErrorKind, Hint: j.Hint}
	}
	switch {
	case j.Active():
		return t
	case j.Error == "":
		t.State = api.TaskDone
	case j.Cancel:
		t.State, t.Error, t.Remote.Failure = api.TaskCancelled, "", nil
	default:
		t.State = api.TaskFailed
	}
	t.Ended = timestamppb.New(j.Ended)
	return t
}

func lossMessage(l *catalog.RestoreLoss) *atollv1.RestoreLoss {
	if l == nil {
		return nil
	}
	out := &atollv1.RestoreLoss{Bytes: l.Bytes, Files: l.Files, MoreRanges: l.MoreRanges, MoreFiles: l.MoreFiles, Index: l.Index}
	for _, r := range l.Ranges {
		out.Ranges = append(out.Ranges, &atollv1.LostRange{Offset: r[0], Length: r[1]})
	}
	return out
}
