package mimei_test

import (
	"errors"
	"sync"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// The handle of a Mac file or a temporary one is good for that file, not for the file
// system in which those of all users lie.
func TestHandlesOfSingleFiles(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, _ := p.user("anna")
	eve, _ := p.user("eve")
	put := func(sid, mid, text string) string {
		f := p.text("MFOpenTempFile", sid)
		p.do("MFSetData", f, text, 0)
		return p.text("MFTemp2MacFile", f, mid)
	}
	secret := put(anna, "", "secret")
	path := "/" + secret[:2] + "/" + secret
	tree := p.text("MMCreate", eve, "", "", "t", 3, 0x07276705)
	own := put(eve, tree, "bait")
	for _, h := range []string{p.text("MFOpenMacFile", eve, tree, own), p.text("MFOpenMacFile", eve, "", own), p.text("MFOpenTempFile", eve)} {
		p.refused(mimei.ErrType, "FSReadDir", eve, h, "/", "", 0)
		p.refused(mimei.ErrType, "FSStat", h, "", path)
		p.refused(mimei.ErrType, "MFIsExist", h, path)
		p.refused(mimei.ErrType, "MFOpenByPath", eve, h, path, 0x202)
		p.refused(mimei.ErrType, "FSCopy", h, "/copy", path, "")
		p.refused(mimei.ErrType, "FSRename", eve, h, path, "/moved")
		p.refused(mimei.ErrType, "FSRemoveAll", eve, h, "/"+secret[:2])
	}
	p.is([]byte("secret"), "MFGetData", p.text("MFOpenMacFile", anna, "", secret), 0, -1)

	// Who has not made a file names the medium that refers to it.
	for _, sid := range []string{anna, ""} {
		p.refused(mimei.ErrNotExist, "MFOpenMacFile", sid, "", own)
		p.do("MFOpenMacFile", sid, tree, own)
	}
	p.do("MFOpenMacFile", p.root(), "", own)

	// Nothing is written to a file that has got its name: others may have the same.
	for round := range 5 {
		f := p.text("MFOpenTempFile", eve)
		p.do("MFSetData", f, "x", 4<<20+round)
		var wg sync.WaitGroup
		wg.Go(func() {
			for i := range 50 {
				_, _ = p.http("MFSetData", f, []byte{byte(i)}, 1) // in time, or refused
			}
		})
		id, err := p.http("MFTemp2MacFile", f, "")
		wg.Wait()
		if errors.Is(err, mimei.ErrConflict) {
			id, err = p.http("MFTemp2MacFile", f, "")
		}
		if err != nil {
			t.Fatal(err)
		}
		p.do("MFGetData", p.text("MFOpenMacFile", eve, "", id), 0, 2)
	}
}
