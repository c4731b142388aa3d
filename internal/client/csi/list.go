package csi

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/client/csi/driver"
)

const (
	// tokenPrefix is followed by the last entry of a page, which need not exist any more.
	tokenPrefix = "after:"
	// maxPage keeps a page within gRPC's usual limit of 4 MiB for a message.
	maxPage = 10000
)

// parsePage returns the size of a page, and the entry after which it starts.
func parsePage(maxEntries int32, token string) (size int, after string, err error) {
	after, ok := strings.CutPrefix(token, tokenPrefix)
	if maxEntries < 0 {
		return 0, "", driver.Invalid("max_entries is negative")
	}
	if token != "" && !ok {
		return 0, "", badToken(token)
	}
	return min(cmp.Or(int(maxEntries), maxPage), maxPage), after, nil
}

func badToken(token string) error {
	return status.Errorf(codes.Aborted, "the starting token %.200q is not from this listing", token)
}

// entries lists the entries of a directory that follow after. A missing directory counts as empty.
func (c *controller) entries(ctx context.Context, directory, after string) iter.Seq2[*atollv1.Entry, error] {
	return func(yield func(*atollv1.Entry, error) bool) {
		for {
			page, err := c.api.Names.ListDirectory(ctx, &atollv1.ListDirectoryRequest{Path: directory, After: after})
			if unlessAbsent(err) != nil {
				yield(nil, err)
			}
			for _, entry := range page.GetEntries() {
				if !yield(entry, nil) {
					return
				}
			}
			after = page.GetNext()
			if after == "" {
				return
			}
		}
	}
}

func (c *controller) ListVolumes(ctx context.Context, r *spec.ListVolumesRequest) (*spec.ListVolumesResponse, error) {
	size, after, err := parsePage(r.MaxEntries, r.StartingToken)
	if err != nil {
		return nil, err
	}
	out := &spec.ListVolumesResponse{}
	for medium, err := range c.entries(ctx, c.cluster.Directory, after) {
		if err != nil {
			return nil, err
		}
		otherKind := medium.Kind != driver.KindVolume && medium.Kind != driver.KindFileSystem
		if otherKind || medium.Properties[driver.DeletedProperty] != "" || medium.Properties[pendingProperty] != "" {
			continue
		}
		if len(out.Entries) == size {
			out.NextToken = tokenPrefix + after
			break
		}
		out.Entries, after = append(out.Entries, &spec.ListVolumesResponse_Entry{Volume: volumeMessage(medium)}), path.Base(medium.Path)
	}
	return out, nil
}

func (c *controller) ListSnapshots(ctx context.Context, r *spec.ListSnapshotsRequest) (*spec.ListSnapshotsResponse, error) {
	size, afterText, err := parsePage(r.MaxEntries, r.StartingToken)
	if err != nil {
		return nil, err
	}
	after, ok := parseSnapshotID(afterText)
	if !ok && r.StartingToken != "" {
		return nil, badToken(r.StartingToken)
	}
	snapshots := c.allSnapshots(ctx, after)
	if r.SnapshotId != "" || r.SourceVolumeId != "" {
		id, _ := parseSnapshotID(r.SnapshotId)
		snapshots = c.sortedSnapshotsOf(ctx, cmp.Or(r.SourceVolumeId, id.volume))
	}
	out := &spec.ListSnapshotsResponse{}
	for s, err := range snapshots {
		if err != nil {
			return nil, err
		}
		if compareSnapshotIDs(s.id(), after) <= 0 || r.SnapshotId != "" && r.SnapshotId != s.id().String() {
			continue
		}
		if len(out.Entries) == size {
			out.NextToken = tokenPrefix + after.String()
			break
		}
		out.Entries, after = append(out.Entries, &spec.ListSnapshotsResponse_Entry{Snapshot: s.message()}), s.id()
	}
	return out, nil
}

// compareSnapshotIDs is the order of listings.
func compareSnapshotIDs(a, b snapshotID) int {
	return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.volume, b.volume))
}

func (c *controller) sortedSnapshotsOf(ctx context.Context, volume string) iter.Seq2[snapshot, error] {
	return func(yield func(snapshot, error) bool) {
		all, err := c.snapshotsOf(ctx, volume)
		if err != nil {
			yield(snapshot{}, err)
		}
		for _, name := range slices.Sorted(maps.Keys(all)) {
			if !yield(all[name], nil) {
				return
			}
		}
	}
}

// allSnapshots lists the snapshots in order, beginning with the name of from.
func (c *controller) allSnapshots(ctx context.Context, from snapshotID) iter.Seq2[snapshot, error] {
	return func(yield func(snapshot, error) bool) {
		names, err := c.indexed(ctx, "")
		if err != nil {
			yield(snapshot{}, err)
		}
		first, _ := slices.BinarySearch(names, from.name)
		byVolume := map[string]map[string]snapshot{}
		for _, name := range names[first:] {
			volumes, err := c.indexed(ctx, name)
			if err != nil {
				yield(snapshot{}, err)
				return
			}
			for _, volume := range volumes {
				if _, known := byVolume[volume]; !known {
					if byVolume[volume], err = c.snapshotsOf(ctx, volume); err != nil {
						yield(snapshot{}, err)
						return
					}
				}
				if s, ok := byVolume[volume][name]; ok && !yield(s, nil) {
					return
				}
			}
		}
	}
}
