package mimei_test

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	gateway "github.com/atollstore/atoll/internal/gateway/mimei"
	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// Anybody can sign an export, and gets nothing by it that is another's.
func TestHostileImports(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	p := start(t)
	sid, _ := p.user("anna")
	for name, test := range map[string]func(*lab){
		"references":          forgedRefs,
		"modes":               forgedModes,
		"sizes":               forgedSizes,
		"quotas":              importQuotas,
		"a file that changes": changingExport,
		"holes":               exportedHoles,
		"watches":             watchWithoutRight,
		"providing":           providing,
	} {
		t.Run(name, func(t *testing.T) {
			q := *p
			q.t = t
			test(&lab{place: &q, sid: sid})
		})
	}
}

// upload returns the handle of a temporary file with some contents.
func (p *place) upload(sid string, data []byte) string {
	p.t.Helper()
	f := p.text("MFOpenTempFile", sid)
	p.do("MFSetData", f, data, 0)
	return f
}

func forgedRefs(l *lab) {
	eve, _ := l.user("eve")
	hers := l.tree()
	secret := l.text("MFTemp2MacFile", l.upload(l.sid, []byte("secret")), hers)
	own := l.text("MMCreate", eve, "", "", "own", 2, 0)
	known := l.text("MFTemp2MacFile", l.upload(l.sid, []byte("known")), "")
	head := &gateway.Heading{Mark: "refs", Type: 2, Ver: "1", Refs: map[string]int{secret: 1, secret + ":1": 1, hers: 1, own: 2, known: 3}}
	l.do("MMImport", l.upload(eve, gateway.Forge(l.t, head, &gateway.Item{Op: "mac", Path: known, Size: 5}, gateway.Data("known"))))
	l.refused(mimei.ErrNotExist, "MFOpenMacFile", eve, head.Mid, secret)
	l.is(map[string]any{own: int64(2), known: int64(3)}, "MMGetRef", eve, head.Mid, "1")
	l.do("MMDelete", l.sid, hers)

	head.Ver, head.Base, head.BaseID = "2", "1", head.ID
	l.do("MMImport", l.upload(l.root().(string), gateway.Forge(l.t, head))) // who may read all
	l.is(map[string]any{own: int64(2), known: int64(3)}, "MMGetRef", eve, head.Mid, "2")
}

func forgedModes(l *lab) {
	head := &gateway.Heading{Mark: "modes", Type: 3, Ver: "1"}
	l.do("MMImport", l.upload(l.sid, gateway.Forge(l.t, head, &gateway.Item{Op: "file", Path: "/sh", Mode: 0o6755})))
	clone := l.text("MMClone", l.sid, head.Mid, "1", "clone of modes") // of which an export tells all bits
	l.do("MMBackup", l.sid, clone, "")
	out := l.do("MFGetData", l.text("MMExport", l.sid, clone, "1"), 0, -1).([]byte)
	if !bytes.Contains(out, fmt.Appendf(nil, `"mode":%d`, 0o755)) {
		l.t.Errorf("a file of root's is to have the mode %d: %q", 0o755, out)
	}
}

func forgedSizes(l *lab) {
	for _, op := range []string{"mac", "file"} {
		for _, size := range []int64{-1 << 40, 1 << 62} {
			f := l.upload(l.sid, gateway.Forge(l.t, &gateway.Heading{Mark: "sizes", Type: 3, Ver: "1"}, &gateway.Item{Op: op, Path: "f", Size: size}))
			if _, err := l.post("MMImport", f); err == nil || errors.Is(err, mimei.ErrInternal) {
				l.t.Errorf("%s of %d bytes: %v", op, size, err)
			}
		}
	}
	long := strings.Repeat("m", 1025)
	l.refused(mimei.ErrTooLarge, "MMImport", l.upload(l.sid, gateway.Forge(l.t, &gateway.Heading{Mark: long, Type: 2, Ver: "1"})))
	l.refused(mimei.ErrTooLarge, "MMCreateAppData", l.sid, "app", "User", "", long, 0)
}

func importQuotas(l *lab) {
	sid, uid := l.user("carl")
	l.do("GrantService", l.root(), uid, "mimei", map[string]string{"media": "2", "bytes": "100000"})
	mid := l.text("MMCreate", sid, "", "", "x", 2, 0)
	l.do("MMImport", l.upload(sid, gateway.Forge(l.t, &gateway.Heading{Mark: "second", Type: 2, Ver: "1"})))
	l.refused(mimei.ErrQuota, "MMImport", l.upload(sid, gateway.Forge(l.t, &gateway.Heading{Mark: "third", Type: 2, Ver: "1"})))
	l.do("Set", l.text("MMOpen", sid, mid, "cur"), "k", make([]byte, 60_000))
	l.do("MMBackup", sid, mid, "")
	first := l.text("MMExport", sid, mid, "1")
	l.refused(mimei.ErrQuota, "MMExport", sid, mid, "1")
	l.do("MFClose", first)
	l.do("MMExport", sid, mid, "1")
}

// The file is another by the time that its medium is made.
func changingExport(l *lab) {
	for i := range 3 {
		head := &gateway.Heading{Mark: fmt.Sprint("changing", i), Type: 3, Ver: "1"}
		stream := gateway.Forge(l.t, head, &gateway.Item{Op: "file", Path: "/f", Size: 4}, gateway.Data("good"))
		f, done := l.upload(l.sid, stream), make(chan error)
		go func() {
			_, err := l.http("MMImport", f)
			done <- err
		}()
		time.Sleep(time.Duration(i+1) * 2 * time.Millisecond)
		l.do("MFSetData", f, "evil", bytes.Index(stream, []byte("good")))
		if err := <-done; !errors.Is(err, mimei.ErrIntegrity) {
			l.is([]byte("good"), "MFGetData", l.text("MFOpenByPath", l.sid, head.Mid+":1", "/f", 0), 0, -1)
		}
	}
}

func exportedHoles(l *lab) {
	mid := l.tree()
	f := l.text("MFOpenByPath", l.sid, mid, "/f", 0x42)
	l.do("MFSetData", f, "middle", 1<<39)
	l.do("MFTruncate", f, 1<<40)
	l.do("MMBackup", l.sid, mid, "")
	out := l.text("MMExport", l.sid, mid, "1")
	l.do("MMDelete", l.sid, mid)
	l.do("MMImport", out)
	f = l.text("MFOpenByPath", l.sid, mid, "/f", 0)
	l.is(int64(1<<40), "MFGetSize", f)
	l.is([]byte("\x00middle\x00"), "MFGetData", f, 1<<39-1, 8)
}

func watchWithoutRight(l *lab) {
	sid, uid := l.user("dora")
	mid := l.tree()
	l.do("MMSetRight", l.sid, mid, uid, 5)
	dir := l.text("MFOpenByPath", sid, mid, "/", 0)
	l.do("FSWatch", dir, 1)
	done := make(chan struct{})
	go func() {
		defer close(done)
		if names, err := l.http("FSWatch", dir, 50); !errors.Is(err, mimei.ErrNotExist) {
			l.t.Errorf("without the right: %v, %v", names, err)
		}
	}()
	time.Sleep(50 * time.Millisecond)
	l.do("MMSetRight", l.sid, mid, uid, 0)
	l.do("FSMkDir", l.sid, mid, "/secret")
	<-done
}

// The cluster is its own other one here.
func providing(l *lab) {
	root := l.root()
	sid, uid := l.user("fred")
	l.do("GrantService", root, uid, "sync", map[string]string{"allow": "true"})
	from, ppt := "http://"+l.addr, "ppt="+l.text("SignPPT", root, nil, 1)
	mid := l.tree()
	l.do("MMBackup", l.sid, mid, "")
	l.do("MMSetRight", l.sid, mid, uid, 5)
	l.refused(mimei.ErrRight, "MMProvide", sid, mid, from, ppt)

	l.do("MMProvide", root, mid, from, ppt)
	out := l.text("MMExport", l.sid, mid, "1")
	l.do("MMDelete", l.sid, mid)
	l.do("MMImport", out)
	l.is(false, "MMUnprovide", root, mid)
}

// What is written to cur after an import has broken off is refused, or is not lost by the next.
func TestWritesAfterBrokenImport(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	p := startApart(t)
	sid, _ := p.user("anna")
	head := &gateway.Heading{Mark: "broken", Type: 3, Ver: "1"}
	endless := p.upload(sid, gateway.Forge(t, head, &gateway.Item{Op: "dir", Path: "/half"}, &gateway.Item{Op: "mac", Path: "m", Size: 1 << 40}))
	done := make(chan error, 1)
	go func() {
		_, err := p.http("MMImport", endless)
		done <- err
	}()
	for last := time.Now().Add(time.Minute); ; time.Sleep(5 * time.Millisecond) {
		if _, err := p.http("FSStat", sid, head.Mid, "/half"); err == nil {
			break
		} else if time.Now().After(last) {
			t.Fatal(err)
		}
	}
	p.refused(mimei.ErrConflict, "FSMkDir", sid, head.Mid, "/beside")
	p.crash()
	<-done
	sid = p.do("Login", "anna", "secret").(map[string]any)["sid"].(string)
	p.refused(mimei.ErrConflict, "FSMkDir", sid, head.Mid, "/after")
	p.do("MMDelVers", sid, head.Mid, "cur")
	p.do("FSMkDir", sid, head.Mid, "/mine")
	p.refused(mimei.ErrConflict, "MMImport", p.upload(sid, gateway.Forge(t, head)))
	p.do("FSStat", sid, head.Mid, "/mine")
}
