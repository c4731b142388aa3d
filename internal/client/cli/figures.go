package cli

import (
	"context"
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

const (
	// unknownFigure stands in a listing for a figure that no server could give.
	unknownFigure = "?"
	// maxCounted is the maximum number of media that one call of CountMedia takes.
	maxCounted = 1000
)

// figures formats the mapped size and the number of versions of a medium.
func (a *App) figures(mapped *int64, versions *int32) (mappedText, versionsText string) {
	mappedText, versionsText = unknownFigure, unknownFigure
	if mapped != nil {
		mappedText = a.Size(*mapped)
	}
	if versions != nil {
		versionsText = fmt.Sprint(*versions)
	}
	return mappedText, versionsText
}

// countIdle has the server count the idle media that have no figures. Figures stay missing if the server runs out of
// time or lacks CountMedia.
func countIdle(ctx context.Context, c *api.Client, media []*atollv1.Volume) {
	req, byID := &atollv1.CountMediaRequest{}, map[string]*atollv1.Volume{}
	for _, v := range media {
		if v.MappedBytes == nil && v.Server == "" && len(req.Names) < maxCounted {
			req.Names, byID[v.Id] = append(req.Names, v.Name), v
		}
	}
	if len(req.Names) == 0 {
		return
	}
	r, err := c.Volumes.CountMedia(ctx, req)
	if err != nil {
		return
	}
	for _, from := range r.Volumes {
		if v := byID[from.Id]; v != nil {
			v.MappedBytes, v.Versions, v.Last, v.Release = from.MappedBytes, from.Versions, from.Last, from.Release
		}
	}
}

// countIdleEntries is countIdle for a listing of directories.
func countIdleEntries(ctx context.Context, c *api.Client, entries []*atollv1.Entry) {
	var media []*atollv1.Volume
	var of []*atollv1.Entry
	for _, e := range entries {
		if e.Kind != KindDir && e.MappedBytes == nil {
			media, of = append(media, &atollv1.Volume{Id: e.Id, Name: e.Path, Server: e.Server, Versions: e.Versions}), append(of, e)
		}
	}
	countIdle(ctx, c, media)
	for i, v := range media {
		of[i].MappedBytes, of[i].Versions = v.MappedBytes, v.Versions
	}
}

// hintUnknown explains the figures that a listing lacks.
func (a *App) hintUnknown(media []*atollv1.Volume) {
	for _, v := range media {
		if v.MappedBytes == nil {
			a.Hint("%s: not counted yet, or its server does not answer", unknownFigure)
			return
		}
	}
}
