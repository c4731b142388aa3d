package remote

import (
	"os"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestClusterDescription(t *testing.T) {
	const name = "clusters/1dbf10a9b05310fa341f0955/description"
	ctx, store := t.Context(), newMemory()
	r := create(t, store, testKey(t))
	wantText := func(want string) {
		t.Helper()
		if got := must(r.ClusterDescription(ctx, "east"))(t); string(got) != want {
			t.Errorf("read %q, want %q", got, want)
		}
	}
	golden := must(os.ReadFile("testdata/cluster-1"))(t)
	store.set(name, golden)
	wantText("golden")
	_, err := r.ClusterDescription(ctx, "west")
	wantError(t, err, atoll.ErrNotExist)
	store.set(r.clusterName("west"), golden)
	_, err = r.ClusterDescription(ctx, "west")
	wantError(t, err, atoll.ErrCorrupt)

	check(t, r.SetClusterDescription(ctx, "east", []byte("newer")))
	wantError(t, r.SetClusterDescription(ctx, "east", make([]byte, maxClusterDescription+1)), atoll.ErrTooLarge)
	must(r.Prune(ctx, PruneOptions{}))(t)
	wantText("newer")
}
