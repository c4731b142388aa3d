package service

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
)

// Auditor turns calls into events.
type Auditor struct {
	cat  *catalog.Catalog
	rpcs rpcTable
	note func(context.Context, catalog.Event)
}

// Noted implements api.Auditor. It records the events of a call that changed something, or that was refused.
func (au *Auditor) Noted(ctx context.Context, c api.Call) {
	for _, e := range au.eventsOf(ctx, withoutSecret(ctx, c)) {
		e.Actor, e.Topic = c.Peer, c.What
		au.note(ctx, e)
	}
}

// noteReplaced records that a rename has moved its target to the trash.
func (svc *namespaceService) noteReplaced(ctx context.Context, old catalog.Medium) {
	svc.note(ctx, catalog.Event{Kind: "medium", Text: "moved to the trash: a rename replaced it", Object: old.Name, MediumKind: old.Kind})
}

// eventsOf says what a call did, with one event for each medium. It goes by the request and the response
// alone, because the call may have run at another server.
func (au *Auditor) eventsOf(ctx context.Context, c api.Call) []catalog.Event {
	if c.Err != nil {
		return au.refusalEvents(ctx, c)
	}
	if dry, ok := c.Request.(interface{ GetDryRun() bool }); ok && dry.GetDryRun() {
		return nil
	}
	if c.Failed { // The error is left out, since it may quote a secret.
		e := au.attemptEvent(ctx, c)
		e.Text += " failed, and may have taken effect"
		return []catalog.Event{e}
	}
	return au.changeEvents(ctx, c)
}

// attemptEvent says what a call without a response has asked for.
func (au *Auditor) attemptEvent(ctx context.Context, c api.Call) catalog.Event {
	ctx, cancel := context.WithCancel(ctx)
	cancel() // The catalog may be what has failed, so no lookup waits for it.
	switch q := c.Request.(type) {
	case *atollv1.SetGrantRequest:
		return grantEvent(&atollv1.Grant{Path: q.Path, User: q.User, Access: q.Access})
	case *atollv1.DeleteVolumeRequest:
		return au.mediumEvent(ctx, q.Name, "delete {kind}"+either(q.Now, " permanently", ""))
	case *atollv1.RenameRequest, *atollv1.MoveToTrashRequest, *atollv1.CloneVersionRequest, *atollv1.SetPropertiesRequest,
		*atollv1.SetScheduleRequest, *atollv1.SetQuotaRequest, *atollv1.DeleteVersionRequest, *atollv1.UpdateVersionRequest,
		*atollv1.SetNodeRequest, *atollv1.DrainHostRequest, *atollv1.PruneRemoteRequest: // Their one event needs no response.
		return au.changeEvents(ctx, c)[0]
	}
	text, object := describeRightsCall(c)
	return catalog.Event{Kind: "call", Text: text, Object: object}
}

// changeEvents is eventsOf for a call that has succeeded.
func (au *Auditor) changeEvents(ctx context.Context, c api.Call) []catalog.Event {
	c.What, c.Object = describeRightsCall(c)
	switch q := c.Request.(type) {
	case *atollv1.PurgeTrashRequest: // PurgeTrash records each medium as it deletes it.
		return nil
	case *atollv1.CreateVersionRequest:
		if q.Properties[mediaset.PropTemporary] != "" {
			return nil
		}
		var events []catalog.Event
		for _, v := range response[atollv1.CreateVersionResponse](c).GetVersions() {
			events = append(events, au.mediumEvent(ctx, v.Medium+"@"+versionLabel(v), "create version {version} of {kind}"))
		}
		return events
	case *atollv1.DeleteVersionRequest:
		if response[atollv1.DeleteVersionResponse](c).GetVersion().GetInternal() {
			return nil
		}
	case *atollv1.SetGrantRequest:
		return []catalog.Event{grantEvent(response[atollv1.Grant](c))}
	case *atollv1.FinalizeUpgradeRequest:
		r := response[atollv1.FinalizeUpgradeResponse](c)
		if r.GetLevel() == r.GetPreviousLevel() {
			return nil
		}
		c.What = fmt.Sprint("finalize the upgrade at format level ", r.Level)
	case *atollv1.ResumeDeletionRequest:
		if q.AccessOnly || !response[atollv1.ResumeDeletionResponse](c).GetPaused() { // The call itself notes that access is resumed.
			return nil
		}
	case *atollv1.DrainHostRequest:
		if q.Cancel {
			c.What = "undrain host"
		}
	case *atollv1.SetNodeRequest:
		if q.DiskClass != nil {
			return []catalog.Event{{Kind: "call", Text: "set class of node to " + cmp.Or(className(*q.DiskClass), "the detected one"), Object: fmt.Sprintf("node %d", q.Id)}}
		}
		if q.Lost && q.State == string(catalog.NodeRemoved) {
			return []catalog.Event{{Kind: "call", Level: "warn", Text: "remove node as lost", Object: fmt.Sprintf("node %d", q.Id)}}
		}
		return []catalog.Event{{Kind: "call", Text: "set node to " + q.State, Object: fmt.Sprintf("node %d", q.Id)}}
	}
	if e, is := au.remoteEvent(ctx, c); is {
		return []catalog.Event{e}
	}
	spec, text, related := describeCall(c)
	if spec == "" {
		return []catalog.Event{{Kind: "call", Text: c.What, Object: c.Object}}
	}
	e := au.mediumEvent(ctx, spec, text)
	e.Related = related
	if related != "" { // The name is added last, because it may look like a placeholder.
		e.Text += " " + related
	}
	return []catalog.Event{e}
}

// describeCall returns the NAME[@VERSION] that a successful call was about, or "" if that is no medium. text
// has the placeholders of mediumEvent, and is to be followed by the name of the related medium, if any.
func describeCall(c api.Call) (spec, text, related string) {
	switch q := c.Request.(type) {
	case *atollv1.CreateVolumeRequest:
		return q.Name, "create {kind}", ""
	case *atollv1.DeleteVolumeRequest:
		if response[atollv1.DeleteVolumeResponse](c).GetTrashId() == "" {
			return q.Name, "delete {kind} permanently", ""
		}
		return q.Name, "move {kind} to the trash", ""
	case *atollv1.MoveToTrashRequest:
		return q.Name, "move {kind} to the trash", ""
	case *atollv1.RestoreTrashRequest:
		return response[atollv1.Entry](c).GetPath(), "restore {kind} from the trash", ""
	case *atollv1.RenameRequest:
		return q.From, "rename {kind} to", q.To
	case *atollv1.ResizeVolumeRequest:
		return q.Name, "resize {kind} to " + atoll.FormatSize(response[atollv1.Volume](c).GetSizeBytes()), ""
	case *atollv1.SetRedundancyRequest:
		return q.Name, describeRedundancyChange(api.AsSettings(q), response[atollv1.Volume](c)), ""
	case *atollv1.SetSettingsRequest:
		return q.Name, describeRedundancyChange(q, response[atollv1.Volume](c)), ""
	case *atollv1.SetScheduleRequest:
		text := "set schedule of {kind} to " + cmp.Or(q.Schedule, "none")
		if q.Lock != nil {
			text += ", with locks of " + atoll.FormatDuration(q.Lock.AsDuration())
		}
		return q.Name, text, ""
	case *atollv1.SetQuotaRequest:
		if q.Bytes == 0 {
			return q.Name, "remove quota of {kind}", ""
		}
		return q.Name, "set quota of {kind} to " + atoll.FormatSize(q.Bytes), ""
	case *atollv1.ChangeOwnerRequest:
		if response[atollv1.Entry](c).GetKind() != "dir" {
			return q.Path, "change owner of {kind} to " + q.Owner, ""
		}
	case *atollv1.SetPropertiesRequest:
		if value, is := q.Properties[api.BucketProperty]; is {
			return c.Object, either(value != "", "serve {kind} as a bucket", "stop serving {kind} as a bucket"), ""
		}
		return c.Object, c.What + " of {kind}", ""
	case *atollv1.SetLimitsRequest:
		return c.Object, c.What + " of {kind}", ""
	case *atollv1.MoveVolumeRequest, *atollv1.RecoverVolumeRequest, *atollv1.AttachVolumeRequest, *atollv1.FenceVolumeRequest,
		*atollv1.FreezeVolumeRequest, *atollv1.ThawVolumeRequest, *atollv1.SalvageVolumeRequest:
		return c.Object, strings.Replace(c.What, "volume", "{kind}", 1), ""
	case *atollv1.EncryptVolumeRequest:
		return q.Name, "encrypt {kind}", ""
	case *atollv1.FlattenRequest, *atollv1.MountRequest:
		return c.Object, c.What + " {kind}", ""
	case *atollv1.BeginImportRequest, *atollv1.CommitImportRequest, *atollv1.AbortImportRequest:
		return c.Object, c.What + " into {kind}", ""
	case *atollv1.CloneVersionRequest:
		source, _, _ := strings.Cut(q.Source, "@")
		if _, number, ok := strings.Cut(response[atollv1.Volume](c).GetParent(), "@"); ok {
			return q.Name, "create {kind} as a clone of version " + number + " of", source
		}
		return q.Name, "create {kind} as a clone of", source
	}
	spec, text = describeVersionCall(c)
	return spec, text, ""
}

// describeVersionCall is describeCall for the calls about an existing version.
func describeVersionCall(c api.Call) (spec, text string) {
	// actual replaces "last" and the like in NAME@VERSION by the version that it meant.
	actual := func(v *atollv1.Version) string {
		if v == nil { // The call has failed.
			return c.Object
		}
		return v.Medium + "@" + versionLabel(v)
	}
	switch q := c.Request.(type) {
	case *atollv1.DeleteVersionRequest:
		if q.All {
			return q.Name, "delete all versions of {kind}"
		}
		return actual(response[atollv1.DeleteVersionResponse](c).GetVersion()), "delete version {version} of {kind}"
	case *atollv1.ReleaseVersionRequest:
		return actual(response[atollv1.Version](c)), "release version {version} of {kind}"
	case *atollv1.RestoreVersionRequest:
		r, before := response[atollv1.RestoreVersionResponse](c), "discarded"
		if r.GetSaved() != nil {
			before = "saved as version " + versionLabel(r.Saved)
		}
		return actual(r.GetVersion()), "restore {kind} to version {version} (previous state " + before + ")" + summarizeKeptPrivate(r.GetExposed())
	case *atollv1.UpdateVersionRequest:
		v := response[atollv1.Version](c)
		var verbs []string
		if q.NewName != nil {
			verbs = append(verbs, "rename")
		}
		if q.Memo != nil {
			verbs = append(verbs, "annotate")
		}
		if q.Protected != nil {
			verbs = append(verbs, map[bool]string{true: "protect", false: "unprotect"}[*q.Protected])
		}
		until := ""
		if q.LockUntil != nil {
			verbs, until = append(verbs, "lock"), " until "+q.LockUntil.AsTime().Format(time.RFC3339)
		}
		return actual(v), cmp.Or(strings.Join(verbs, " and "), "update") + " version {version} of {kind}" + until
	}
	return "", ""
}

// refusalEvents describes a call that was not allowed.
func (au *Auditor) refusalEvents(ctx context.Context, c api.Call) []catalog.Event {
	e := catalog.Event{Text: c.What, Object: c.Object}
	if q, ok := c.Request.(*atollv1.SetNodeRequest); ok {
		e.Object = fmt.Sprintf("node %d", q.Id)
	}
	if row, err := au.rpcs.of(c.Request); err == nil && row.medium != "" {
		if names := row.names(c.Request); len(names) > 0 && names[0] != "" {
			e = au.mediumEvent(ctx, names[0], strings.Replace(c.What, "volume", "{kind}", 1))
		}
	}
	e.Class = catalog.RefusalEvents
	e.Kind, e.Level, e.Text = "security", "warn", e.Text+" refused: "+strings.TrimSuffix(c.Err.Error(), ": "+atoll.ErrDenied.Error())
	return []catalog.Event{e}
}

// mediumEvent is the event of a call about NAME[@VERSION], with {kind} and {version} in text filled in.
func (au *Auditor) mediumEvent(ctx context.Context, spec, text string) catalog.Event {
	name, version, _ := naming.SplitName(spec)
	kind, word := catalog.MediumKind(api.NotedKind(ctx, name)), "medium"
	if kind == "" {
		if rec, err := au.cat.MediumByName(ctx, name); err == nil {
			kind = rec.Kind
		}
	}
	if kind != "" {
		word = naming.KindName(kind)
	}
	e := catalog.CallEvent(name, kind, "%s", strings.NewReplacer("{kind}", word, "{version}", version).Replace(text))
	e.Version = version
	return e
}

// response returns the response of a call if it is an R, else nil.
func response[R any](c api.Call) *R {
	r, _ := c.Response.(*R)
	return r
}

// versionLabel is a version's name, or else its number.
func versionLabel(v *atollv1.Version) string {
	return cmp.Or(v.Name, strconv.FormatUint(v.Number, 10))
}
