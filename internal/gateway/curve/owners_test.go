package curve_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/gateway/curve"
)

// ownersWorld has the volumes /u1/disk and /u2/disk, each in its user's directory. It
// returns a snapshot of u2's volume and the task of its lazy clone /u2/clone.
func ownersWorld(t *testing.T) (w *world, snapshot, task string) {
	w = newWorld(t, curve.Options{})
	for _, user := range []string{"u1", "u2"} {
		w.call("mkdir", map[string]any{"owner": user, "path": "/" + user})
		w.make(user, "/"+user+"/disk")
	}
	snapshot = w.mustRest("CreateSnapshot", "User", "u2", "File", "/u2/disk", "Name", "s")["UUID"].(string)
	task = w.mustRest("Clone", "User", "u2", "Source", snapshot, "Destination", "/u2/clone", "Lazy", "true")["UUID"].(string)
	return w, snapshot, task
}

func TestActionsRefuseAnotherUser(t *testing.T) {
	w, snapshot, task := ownersWorld(t)
	w.make("u2", "/top")
	topTask := w.mustRest("Clone", "User", "u2", "Source", "/top", "Destination", "/topclone", "Lazy", "true")["UUID"].(string)
	for _, c := range [][]string{
		{"CreateSnapshot", "File", "/u2/disk", "Name", "x"},
		{"DeleteSnapshot", "UUID", snapshot},
		{"GetFileSnapshotInfo", "UUID", snapshot},
		{"Clone", "Source", "/u2/disk", "Destination", "/u1/new", "Lazy", "true"},
		{"Clone", "Source", "/top", "Destination", "/new", "Lazy", "true"},
		{"Clone", "Source", snapshot, "Destination", "/u1/new", "Lazy", "true"},
		{"Clone", "Source", "/u1/disk", "Destination", "/u2/new", "Lazy", "true"},
		{"Clone", "Source", "/u1/disk", "Destination", "/u2/clone", "Lazy", "true"},
		{"Clone", "Source", "/u1/disk", "Destination", "/mimei", "Lazy", "true"},
		{"Recover", "Source", snapshot, "Destination", "/u2/disk", "Lazy", "true"},
		{"Flatten", "UUID", task},
		{"Flatten", "UUID", topTask},
		{"GetCloneTasks", "UUID", task},
		{"GetCloneTasks", "File", "/u2/clone"},
		{"CleanCloneTask", "UUID", task},
		{"GetCloneRefStatus", "Source", "/top"},
		{"GetCloneRefStatus", "Source", snapshot},
	} {
		w.refused(500, "-7", c[0], append(c[1:], "User", "u1")...)
	}
	// A repeated Clone returns the task's UUID only to the user who made it.
	w.refused(500, "-19", "Clone", "User", "u1", "Source", "/u1/disk", "Destination", "/topclone", "Lazy", "true")
	for _, action := range []string{"GetFileSnapshotInfo", "GetCloneTasks", "GetFileSnapshotList", "GetCloneTaskList"} {
		if out := w.mustRest(action, "User", "u1"); out["TotalCount"].(float64) != 0 {
			t.Errorf("%s shows u1 %v", action, out)
		}
	}
	w.mustRest("Clone", "User", "root", "Source", "/u2/disk", "Destination", "/u1/new", "Lazy", "true")
	w.mustRest("Flatten", "User", "root", "UUID", task)
}

// A snapshot or task remembers who made it. That gives no access once the volume has
// another owner.
func TestActionsRefuseFormerOwner(t *testing.T) {
	w, snapshot, task := ownersWorld(t)
	for _, path := range []string{"u2/disk", "u2/clone"} {
		if _, err := w.b.ChangeOwner(t.Context(), &atollv1.ChangeOwnerRequest{Path: path, Owner: "u1"}); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range [][]string{
		{"Clone", "Source", snapshot, "Destination", "/u2/new", "Lazy", "true"},
		{"Recover", "Source", snapshot, "Destination", "/u2/disk", "Lazy", "true"},
		{"DeleteSnapshot", "UUID", snapshot},
		{"GetFileSnapshotInfo", "UUID", snapshot},
		{"Flatten", "UUID", task},
		{"CleanCloneTask", "UUID", task},
	} {
		w.refused(500, "-7", c[0], append(c[1:], "User", "u2")...)
	}
}

func TestCallsRefuseAnotherUser(t *testing.T) {
	w, _, _ := ownersWorld(t)
	id := func(user, path string) any {
		w.make(user, path)
		id := w.call("stat", map[string]any{"owner": user, "path": path})["file"].(map[string]any)["id"]
		w.call("unlink", map[string]any{"owner": user, "path": path})
		return id
	}
	own, other := id("u1", "/u1/old"), id("u2", "/u2/old")
	type args = map[string]any
	for name, list := range map[string][]args{
		"open":        {{"path": "/u2/disk", "precise": true}},
		"create":      {{"path": "/u2/new", "length": 10 << 30}, {"path": "/mimei", "length": 10 << 30}},
		"extend":      {{"path": "/u2/disk", "length": 11 << 30}},
		"stat":        {{"path": "/u2/disk"}},
		"unlink":      {{"path": "/u2/clone"}},
		"deleteforce": {{"path": "/RecycleBin/" + w.bin()[0]["filename"].(string)}},
		"recover":     {{"path": "/u2/old"}, {"path": "/u1/new", "file_id": other}, {"path": "/u2/new", "file_id": own}},
		"rename":      {{"path": "/u2/clone", "new_path": "/u1/new"}, {"path": "/u1/disk", "new_path": "/u2/new"}, {"path": "/u1/disk", "new_path": "/mimei"}},
		"changeowner": {{"path": "/u2/clone", "new_owner": "u1"}},
		"listdir":     {{"path": "/u2"}, {"path": "/RecycleBin"}},
		"mkdir":       {{"path": "/u2/new"}, {"path": "/mimei"}},
		"rmdir":       {{"path": "/u2"}},
		"throttle":    {{"path": "/u2/disk", "throttle": "IOPS_TOTAL", "limit": 1}},
	} {
		for _, a := range list {
			a["owner"] = "u1"
			if out := w.call(name, a); out["code"].(float64) != -4 {
				t.Errorf("%s %v: %v", name, a, out)
			}
		}
	}
}
