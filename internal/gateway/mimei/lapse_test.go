package mimei_test

import (
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// control returns a client of the API that is root's.
func (p *place) control() *api.Client {
	p.t.Helper()
	a, err := api.NewClient("unix:"+p.socket, api.Credential{}, nil)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(a.Close)
	return a
}

// must takes what a call returns that has to succeed.
func (p *place) must(_ any, err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// soon waits until a call is refused.
func (p *place) soon(code mimei.Code, name string, args ...any) {
	p.t.Helper()
	for end := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		_, err := p.post(name, args...)
		if errors.Is(err, code) {
			return
		}
		if time.Now().After(end) {
			p.t.Errorf("%s%v ends with %v, want %v", name, args, err, code)
			return
		}
	}
}

const patience = time.Minute

// Rights on a medium end with what they were given for.
func TestRightsLapse(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	a, ctx := p.control(), t.Context()
	anna, _ := p.user("anna")
	bert, bertID := p.user("bert")
	carl, carlID := p.user("carl")

	// A transaction does not carry them to its end.
	mid := p.text("MMCreate", anna, "", "", "x", 2, 0)
	p.do("MMSetRight", anna, mid, bertID, 7)
	h := p.text("MMOpen", bert, mid, "")
	p.do("Begin", h, 0)
	p.do("Set", h, "k", 1)
	p.do("MMSetRight", anna, mid, bertID, 5)
	p.refused(mimei.ErrRight, "Commit", h)
	p.do("Rollback", h)
	p.is(nil, "Get", h, "k")

	// They do not pass to another medium of the same name, or stay with a former owner.
	create := func(name, owner string) {
		p.must(a.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, Kind: "db", Owner: owner}))
	}
	create("shop", "anna")
	p.do("MMSetRight", anna, "shop", carlID, 7)
	p.is(int64(1), "MMAddRef", anna, "shop", mid)
	p.do("MMClose", p.text("MMOpen", carl, "shop", ""))
	p.must(a.Names.Rename(ctx, &atollv1.RenameRequest{From: "shop", To: "old"}))
	create("shop", "bert")
	p.refused(mimei.ErrNotExist, "MMOpen", anna, "shop", "")
	p.refused(mimei.ErrNotExist, "MMOpen", carl, "shop", "")
	h = p.text("MMOpen", bert, "shop", "")
	p.refused(mimei.ErrNotExist, "MMOpen", carl, "shop", "")
	p.is(map[string]any{}, "MMGetRef", bert, "shop")
	p.is(int64(1), "MMAddRef", bert, "shop", mid)
	p.must(a.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "shop", Owner: "carl"}))
	if _, err := p.post("Set", h, "k", 1); !errors.Is(err, mimei.ErrNotExist) && !errors.Is(err, mimei.ErrSession) { // The server soon closes the handle.
		t.Errorf("the former owner writes: %v", err)
	}
	p.is(map[string]any{mid: int64(1)}, "MMGetRef", carl, "shop")
	p.refused(mimei.ErrNotExist, "MMOpen", bert, "shop", "")

	// mmroot is made by the first administrator who asks for it, and by nobody else.
	create("mmroot", "anna")
	p.refused(mimei.ErrNotExist, "MFOpenByPath", anna, "mmroot", "/", 0)
	root := p.root()
	p.do("MFSetData", p.text("MFOpenByPath", root, "mmroot", "/a", 0x42), "text", 0)
	p.refused(mimei.ErrNotExist, "MFOpenByPath", anna, "mmroot", "/a", 0)
	p.do("MMSetRight", root, "mmroot", "", 0x07276704)
	p.is([]byte("text"), "MFGetData", p.text("MFOpenByPath", "", "mmroot", "/a", 0), 0, -1)
	p.refused(mimei.ErrRight, "MFOpenByPath", anna, "mmroot", "/a", 2)
}

// A medium that other doors rename or delete keeps its Mac files, and holds up nothing.
func TestRecordsFollowNames(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	a, ctx, root := p.control(), t.Context(), p.root()
	anna, _ := p.user("anna")
	create := func() {
		p.must(a.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "shop", Kind: "db", Owner: "anna"}))
	}
	rename := func(from, to string) {
		p.must(a.Names.Rename(ctx, &atollv1.RenameRequest{From: from, To: to}))
	}
	create()
	f := p.text("MFOpenTempFile", anna)
	p.do("MFSetData", f, "contents", 0)
	mac := p.text("MFTemp2MacFile", f, "shop")
	rename("shop", "old")
	create()
	p.is(map[string]any{}, "MMGetRef", anna, "shop")
	p.is(int64(0), "MMClean", root, 0)

	mid := p.text("MMCreate", anna, "", "", "x", 2, 0)
	p.is(int64(1), "MMAddRef", anna, "shop", mid)
	rename("shop", "second")
	p.refused(mimei.ErrNotExist, "MMDelete", anna, "shop")
	p.do("MMDelete", anna, mid)

	rename("old", "shop")
	p.is(map[string]any{mac: int64(1)}, "MMGetRef", anna, "shop")
	p.is([]byte("contents"), "MFGetData", p.text("MFOpenMacFile", anna, "shop", mac), 0, -1)
}

// A browser is led on also when the name of a medium has a slash.
func TestTicketOfName(t *testing.T) {
	p := start(t)
	root := p.root().(string)
	p.must(p.control().Volumes.CreateVolume(t.Context(), &atollv1.CreateVolumeRequest{Name: "team/docs", Kind: "fs"}))
	p.do("FSMkDir", root, "team/docs", "/d")
	p.do("MFSetData", p.text("MFOpenByPath", root, "team/docs", "/d/index.html", 0x42), "page", 0)
	if g := p.browse("GET", "/mm/team%2Fdocs/d?sid="+root, "", "Accept", "text/html"); g.text != "page" {
		t.Errorf("%v: %s, %s", g.Request.URL, g.Status, g.text)
	}
}

// Sessions and passports end with the user, the password or the office.
func TestUsersLapse(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	a, ctx := p.control(), t.Context()
	update := func(r *atollv1.UpdateUserRequest) { p.must(a.Users.UpdateUser(ctx, r)) }
	anna, _ := p.user("anna")
	bert, former := p.user("bert")
	stays, _ := p.user("carl")
	update(&atollv1.UpdateUserRequest{Name: "carl", Admin: new(true)})
	admin := p.enter(stays, nil)
	p.do("MMClean", admin, 24)
	hers, his, kept := p.text("SignPPT", anna, nil, 1), p.text("SignPPT", bert, nil, 1), p.text("SignPPT", admin, nil, 1)

	update(&atollv1.UpdateUserRequest{Name: "anna", Password: new("another")})
	p.must(a.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "bert"}))
	p.refused(mimei.ErrAuth, "Login", his)
	next, uid := p.user("bert")
	if uid == former {
		t.Error("a new user has the uid of a removed one, and so its rights")
	}
	update(&atollv1.UpdateUserRequest{Name: "carl", Admin: new(false)})
	for _, ppt := range []string{hers, his} {
		p.refused(mimei.ErrAuth, "Login", ppt)
		p.refused(mimei.ErrAuth, "RequestService", ppt)
	}
	p.refused(mimei.ErrRight, "MMClean", p.do("Login", kept).(map[string]any)["sid"], 24)
	for _, sid := range []string{anna, bert, admin} {
		p.soon(mimei.ErrSession, "SessionInfo", sid)
	}
	p.do("SessionInfo", stays)
	p.do("SessionInfo", next)
}
