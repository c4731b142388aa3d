package mimei

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/atollstore/atoll/mimei"
)

// GetVar tells something about a medium or the place. Names are
//
//	mminfo MID      what a medium is
//	mmversions MID  its versions, oldest first
//	mmrights MID    the rights of its members, and under "" those of the groups
//	stat MID        bytes that each version shows and alone holds
//	userinfo UID    what a user tells of itself (SetUserInfo); "" the session's
//	appdata OWNER APP TYPE [MARK]  the mid of an application's data
//	ver, hostid, nodeid, nodes   the program, the cluster, this server, all servers
//	calls           the names of all calls
//	ca              the hash of the cluster's authority, for MMSync from another cluster
//	ppt HOURS, context_ppt       a passport; only by the server's own socket
func (c calls) GetVar(ctx context.Context, sid, name string, args ...string) (any, error) {
	switch name {
	case "mminfo", "mmversions", "mmrights", "stat":
		mid := ""
		if len(args) > 0 {
			mid = args[0]
		}
		_, r, err := c.s.medium(ctx, sid, mid, mimei.RightList)
		if err != nil {
			return nil, err
		}
		return c.s.mediumVar(ctx, r, name)
	case "calls":
		names := c.s.Names()
		slices.Sort(names)
		return names, nil
	case "userinfo":
		return c.s.userInfo(ctx, sid, args)
	case "appdata":
		if len(args) < 3 {
			return nil, fail(mimei.ErrArg, "appdata wants an owner, an application and a type")
		}
		return c.MMGetAppDataID(ctx, sid, args[1], args[2], args[0], strings.Join(args[3:], ""))
	case "ppt", "context_ppt":
		return c.s.localPassport(ctx, args)
	case "ver", "hostid", "nodeid", "nodes", "ca":
	default:
		return nil, fail(mimei.ErrArg, "there is no variable %q; want mminfo, mmversions, mmrights, stat, userinfo, appdata, ver, hostid, nodeid, nodes, ca, calls, ppt or context_ppt", shorten(name))
	}
	cluster, err := c.s.backend.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	return map[string]any{"ver": cluster.Version, "hostid": cluster.ID, "nodeid": cluster.Server, "nodes": cluster.Servers, "ca": cluster.CA}[name], nil
}

// GetVarByContext is GetVar with named arguments: arg0, arg1…
func (c calls) GetVarByContext(ctx context.Context, sid, name string, mapOpt ...map[string]string) (any, error) {
	var args []string
	for _, m := range mapOpt {
		for i := 0; ; i++ {
			v, ok := m["arg"+strconv.Itoa(i)]
			if !ok {
				break
			}
			args = append(args, v)
		}
	}
	return c.GetVar(ctx, sid, name, args...)
}

func (s *Service) mediumVar(ctx context.Context, r *record, name string) (any, error) {
	if name == "mmrights" {
		out := map[string]uint64{"": r.Right}
		for uid, right := range r.Members {
			out[uid] = right
		}
		return out, nil
	}
	h, err := s.history(ctx, r)
	if err != nil {
		return nil, err
	}
	switch name {
	case "stat":
		out := map[string]map[string]int64{}
		for _, v := range h.Versions {
			out[label(v)] = map[string]int64{"size": v.Used, "unique": v.Unique}
		}
		return out, nil
	case "mmversions":
		out := []mimei.VersionInfo{}
		for _, v := range h.Versions {
			out = append(out, mimei.VersionInfo{
				Ver: label(v), Time: v.Time, Memo: v.Memo, Size: v.Used, Unique: v.Unique, ID: v.Props[propID], RefID: v.Props[propRefs],
				Release: v.Number == h.Release, Last: v.Number == h.last().Number,
			})
		}
		return out, nil
	}
	info := &mimei.MiMeiInfo{
		MMInfo: mimei.MMInfo{Author: r.Author, AppType: r.App, Ext: r.Ext, Mark: r.Mark, DataType: typeName(r.Type), Create: r.Created},
		Mid:    r.Mid, Right: r.Right,
	}
	for _, v := range h.Versions {
		if v.Number == h.Release {
			info.Release = label(v)
		}
	}
	if v := h.last(); v != nil {
		info.Last, info.Size = label(*v), v.Used
	}
	return info, nil
}

func typeName(tp byte) string {
	return map[byte]string{mimei.File: "file", mimei.Database: "db", mimei.FileSystem: "fs"}[tp]
}

// localPassport is root's, for whoever can reach the server's own socket.
func (s *Service) localPassport(ctx context.Context, args []string) (any, error) {
	if !isLocal(ctx) {
		return nil, fail(mimei.ErrRight, "only the server's own socket gives its user's passport; log in with a name and password")
	}
	hours := 24
	if len(args) > 0 && args[0] != "" {
		n, err := strconv.Atoi(args[0])
		if err != nil {
			return nil, fail(mimei.ErrArg, "%q hours: want a number", shorten(args[0]))
		}
		hours = n
	}
	root, err := s.backend.User(ctx, rootUser)
	if err != nil {
		return nil, err
	}
	return s.sign(ctx, root, nil, hours)
}
