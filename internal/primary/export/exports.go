package export

import (
	"context"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/nbd"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// The NBD gateway offers these exports:
//
//	NAME            a volume's working state, for reading and writing
//	NAME@VERSION    a version, for reading only, from any server
//	NAME@@IMPORT    a volume that an import is under way to, for that import

// List lists the volumes that may be seen, with their versions.
func (s *Service) List(ctx context.Context, seen func(catalog.Medium) bool) ([]nbd.ExportInfo, error) {
	var out []nbd.ExportInfo
	peeks := maxPeeks
	err := s.cat.EachMedium(ctx, catalog.KindVolume, func(r catalog.Medium) {
		if !seen(r) {
			return
		}
		versions := s.listed(ctx, r, &peeks)
		out = append(out, nbd.ExportInfo{Name: r.Name, Description: Describe(r, len(versions))})
		for _, x := range versions {
			out = append(out, nbd.ExportInfo{Name: r.Name + "@" + naming.VersionLabel(x), Description: describeVersion(r, x)})
		}
	})
	return out, err
}

// Describe returns a one-line, human-readable description of a volume.
func Describe(r catalog.Medium, versions int) string {
	text := atoll.FormatSize(r.Size) + fmt.Sprintf(", %d replica", r.Policy.Replicas)
	if r.Policy.Replicas != 1 {
		text += "s"
	}
	switch {
	case versions == 1:
		text += ", 1 snapshot"
	case versions > 1:
		text += fmt.Sprintf(", %d snapshots", versions)
	}
	if d := settings.Of(r).Description; d != "" {
		text += ", " + d
	}
	return text
}

// Stat implements the method of nbd.Exports.
func (s *Service) Stat(ctx context.Context, name string) (nbd.Info, error) {
	vol, version, _ := naming.SplitName(name)
	r, err := naming.FindVolume(ctx, s.cat, vol)
	if err != nil {
		return nbd.Info{}, err
	}
	if version != "" {
		return s.statVersion(ctx, r, version)
	}
	if mediaset.Mirrored(r) {
		info, err := mediaset.AtMirrorVersion(ctx, s.media, r, func(number uint64) (nbd.Info, error) { return s.statVersion(ctx, r, fmt.Sprint(number)) })
		info.Changing = true
		return info, err
	}
	return nbd.Info{Name: name, Description: Describe(r, 0), Size: r.Size, Exclusive: settings.Of(r).Exclusive}, nil
}

// maxPeeks bounds how many volumes that are not open here are looked into to
// list their versions.
const maxPeeks = 64

// describeVersion is a line about a version for people.
func describeVersion(r catalog.Medium, v medium.Version) string {
	text := fmt.Sprintf("%s, snapshot %d of %s, %s", atoll.FormatSize(v.Size), v.Number, r.Name, v.Time.UTC().Format(time.DateTime))
	if v.Memo != "" {
		text += ", " + v.Memo
	}
	return text
}

// listed returns the versions of a volume that users see. One that is not open
// here is looked into while peeks lasts; a volume that cannot be read has none.
func (s *Service) listed(ctx context.Context, r catalog.Medium, peeks *int) []medium.Version {
	if o := s.media.Lookup(r.ID); o != nil {
		return naming.Visible(o.State())
	}
	if *peeks <= 0 {
		return nil
	}
	*peeks--
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	view, err := medium.OpenView(ctx, s.media.MediumOptions(), r.ID, medium.VersionSpec{Last: true})
	if err != nil {
		return nil
	}
	defer view.Close(ctx)
	return naming.Visible(view.State())
}

// Contexts is that of nbd.ContextLister.
func (s *Service) Contexts(ctx context.Context, name string) ([]string, error) {
	vol, version, _ := naming.SplitName(name)
	r, err := naming.FindVolume(ctx, s.cat, vol)
	if err != nil {
		return nil, err
	}
	peeks := 1
	versions := s.listed(ctx, r, &peeks)
	if version == "" {
		return contextNames(versions, 0), nil
	}
	spec, err := medium.ParseSpec(version)
	if err != nil {
		return nil, err
	}
	st := medium.State{Versions: versions}
	if spec.Release { // only the state itself knows; opening reveals more
		return []string{nbd.ContextDepth}, nil
	}
	x, err := st.Resolve(spec)
	if err != nil {
		return nil, err
	}
	return contextNames(versions, x.Number), nil
}

// statVersion describes the export of a version.
func (s *Service) statVersion(ctx context.Context, r catalog.Medium, version string) (nbd.Info, error) {
	spec, err := medium.ParseSpec(version)
	if err != nil {
		return nbd.Info{}, err
	}
	// A client that is refused here still opens the version, but without block status.
	if err := s.media.AwaitVersions(ctx, r.ID); err != nil {
		return nbd.Info{}, err
	}
	view, err := medium.OpenView(ctx, s.media.MediumOptions(), r.ID, spec)
	if err != nil {
		return nbd.Info{}, err
	}
	defer view.Close(ctx)
	return versionInfo(r, view.Version()), nil
}

func versionInfo(r catalog.Medium, x medium.Version) nbd.Info {
	return nbd.Info{Name: r.Name + "@" + naming.VersionLabel(x), Description: describeVersion(r, x), Size: x.Size, ReadOnly: true}
}
