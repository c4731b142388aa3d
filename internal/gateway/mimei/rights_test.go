package mimei_test

import (
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
	"github.com/atollstore/atoll/mimei"
)

// enter begins a session with a passport that another signs.
func (p *place) enter(sid any, says map[string]string) string {
	p.t.Helper()
	return p.do("Login", p.text("SignPPT", sid, says, 1)).(map[string]any)["sid"].(string)
}

// Each octet of a right is for those whom it names.
func TestGroups(t *testing.T) {
	tiertest.Standard(t)
	p := start(t)
	anna, _ := p.user("anna")
	bert, bertID := p.user("bert")
	eve, _ := p.user("eve")
	root := p.root()
	app := p.text("MMCreate", bert, "", "app", "notes", 3, 0x07276707)
	mid := p.text("MMCreate", anna, app, "", "data", 2, 0x07276705)
	named := p.text("MMCreate", anna, "notes", "", "data", 2, 0x07276705)
	open := func(sid, mid string) string { return p.text("MMOpen", sid, mid, "") }

	// An application is spoken for by its author, and by administrators.
	p.refused(mimei.ErrRight, "Set", open(p.enter(eve, map[string]string{"App": app}), mid), "k", 1)
	p.refused(mimei.ErrRight, "Set", open(p.enter(eve, map[string]string{"App": "notes"}), named), "k", 1)
	p.refused(mimei.ErrRight, "Set", open(bert, mid), "k", 1)
	asApp := p.enter(bert, map[string]string{"App": app})
	p.do("Set", open(asApp, mid), "k", 1)
	p.refused(mimei.ErrRight, "MMBackup", asApp, mid, "")
	p.refused(mimei.ErrRight, "Set", open(asApp, named), "k", 1)
	limited := p.enter(root, map[string]string{"App": "notes", "CertFor": "notes"})
	p.do("Set", open(limited, named), "k", 1)
	p.refused(mimei.ErrRight, "Set", open(limited, mid), "k", 1)

	// A passport for another purpose does not lead to one without limits.
	p.refused(mimei.ErrRight, "MMClean", limited, 24)
	p.refused(mimei.ErrRight, "SignPPT", limited, nil, 1)
	p.do("MMClean", p.enter(p.enter(root, nil), nil), 24)

	// Members have their own octet, and with 0x80 that of all members.
	p.do("MMSetRight", anna, mid, bertID, 1)
	p.is(int64(0x05), "MMGetRight", anna, mid, bertID)
	p.refused(mimei.ErrRight, "MMBackup", bert, mid, "")
	p.do("MMSetRight", anna, mid, bertID, 0x80)
	p.is(int64(0x27), "MMGetRight", anna, mid, bertID)
	p.is("1", "MMBackup", bert, mid, "")
	p.refused(mimei.ErrRight, "MMDelete", bert, mid)
	p.do("MMSetRight", anna, mid, "", 0x07056705)
	p.refused(mimei.ErrRight, "MMBackup", bert, mid, "")
}
