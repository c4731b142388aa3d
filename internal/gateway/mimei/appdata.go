package mimei

import (
	"context"
	"strings"
	"time"

	"github.com/atollstore/atoll/mimei"
)

// The data of an application are databases whose ids anybody can compute who knows the
// application: one of the application itself, which belongs to its author, one of this
// cluster, and one of each user. With different marks there can be several of each.

const (
	appData     = "_AppData_"
	appDataApp  = "App"
	appDataNode = "Node"
	appDataUser = "User"
)

// appRecord finds out which medium is meant: aid is the application, tp "App", "Node" or
// "User", owner a uid or "" for the natural one.
func (s *Service) appRecord(ctx context.Context, x *session, aid, tp, owner, mark string) (*record, error) {
	tp = strings.TrimPrefix(tp, appData)
	r := &record{Author: owner, App: aid, Ext: appData + tp, Mark: mark, Type: mimei.Database, Created: time.Now().UTC()}
	if aid == "" {
		return nil, fail(mimei.ErrArg, "which application? its id is empty")
	}
	var natural string
	switch tp {
	case appDataApp:
		if app, err := s.record(ctx, aid); err == nil {
			natural, r.Owner = app.Author, app.Owner
		} else if owner == "" {
			return nil, fail(mimei.ErrArg, "application %q is not a medium, so name the owner of its data", shorten(aid))
		}
	case appDataNode:
		uid, err := s.uid(ctx, rootUser)
		if err != nil {
			return nil, err
		}
		natural, r.Owner = uid, rootUser
	case appDataUser:
		natural, r.Owner = x.uid, x.name
		if x.guest && owner == "" {
			return nil, fail(mimei.ErrRight, "guests have no data; log in first")
		}
	default:
		return nil, fail(mimei.ErrArg, "data of %q: want App, Node or User", shorten(tp))
	}
	if owner == "" {
		r.Author = natural
	} else if owner != natural {
		r.Owner = ""
		if owner == x.uid {
			r.Owner = x.name
		}
	}
	r.Mid = midOf(r.Author, r.App, r.Ext, r.Mark)
	return r, nil
}

// rootUser is the user that every cluster has.
const rootUser = "root"

// MMGetAppDataID returns the mid of an application's data: of the application itself with
// tp "App", of this cluster with "Node", of a user with "User". owner is a uid; "" is the
// application's author, the cluster's root, or the session's user. They need not be there.
func (c calls) MMGetAppDataID(ctx context.Context, sid, aid, tp, owner, mark string) (string, error) {
	x, err := c.s.session(sid)
	if err != nil {
		return "", err
	}
	r, err := c.s.appRecord(ctx, x, aid, tp, owner, mark)
	if err != nil {
		return "", err
	}
	return r.Mid, nil
}

// MMCreateAppData makes the database for an application's data, if it is not there, and
// returns its mid. Only its owner and administrators may.
func (c calls) MMCreateAppData(ctx context.Context, sid, aid, tp, owner, mark string, right uint64) (string, error) {
	x, err := c.s.known(sid)
	if err != nil {
		return "", err
	}
	r, err := c.s.appRecord(ctx, x, aid, tp, owner, mark)
	if err != nil {
		return "", err
	}
	if r.Author != x.uid && (!x.admin || r.Owner == "") {
		return "", fail(mimei.ErrRight, "the data belong to %s, who has to make them", r.Author)
	}
	r.Right = newRight(right)
	return r.Mid, c.s.makeNew(ctx, x, r)
}

// MMOpenAppData is MMOpen for an application's data.
func (c calls) MMOpenAppData(ctx context.Context, sid, aid, tp, owner, ver, mark string) (string, error) {
	mid, err := c.MMGetAppDataID(ctx, sid, aid, tp, owner, mark)
	if err != nil {
		return "", err
	}
	return c.MMOpen(ctx, sid, mid, ver)
}

// MMOpenUrl is MMOpen for "mm://MID[:VER][/PATH]".
func (c calls) MMOpenUrl(ctx context.Context, sid, ps string) (string, error) {
	rest, ok := strings.CutPrefix(ps, "mm://")
	if !ok {
		return "", fail(mimei.ErrArg, "%q: want mm://MID[:VER][/PATH]", shorten(ps))
	}
	where, path, inside := strings.Cut(rest, "/")
	mid, ver, _ := strings.Cut(where, ":")
	if inside && path != "" {
		return c.MMOpen(ctx, sid, mid, ver, "/"+path)
	}
	return c.MMOpen(ctx, sid, mid, ver)
}
