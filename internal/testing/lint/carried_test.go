package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// These are the ways in which a record survives the loss of its cluster, and the reasons why one need not.
const (
	inCopy        = "carried: each copy has it (offsite.Metadata)"
	inDescription = "carried: the cluster's description has it (offsite.Cluster)"
	reported      = "excused: a restore counts and names it (offsite.LeftOut)"
	ofHardware    = "excused: it describes the lost servers, disks or etcd"
	derived       = "excused: the new cluster derives it from its media"
	transient     = "excused: it belongs to a process, or to work in progress"
	notARecord    = "excused: it only begins other keys"
)

// recordFates says what "remote restore --all" does with each kind of record in the catalog, by its key.
var recordFates = map[string]string{
	"": notARecord, "state/": notARecord, "media/": notARecord, "state/remote/": notARecord,

	"media/record/": inCopy, "media/name/": inCopy, "media/schedule/": inCopy,

	"user/": inDescription, "s3key/": inDescription, "media/dir/": inDescription, "state/overrides": inDescription,
	"state/remote/rule/": inDescription, "state/remote/copy/": inDescription,

	"state/remote/name/": reported, "state/remote/mirror/": reported, "state/cert/": reported, "media/port/": reported, "state/node/": reported,

	"state/cluster": ofHardware, "state/serve/": ofHardware, "state/report/": ofHardware, "state/copyset/": ofHardware,
	"state/authorities": ofHardware, "state/encryption": ofHardware, "state/maintenance": ofHardware, "state/defect/": ofHardware,
	"state/restored": ofHardware, "state/full": ofHardware, "state/generation": ofHardware, "disk/": ofHardware, "members/": ofHardware,
	"last/node": ofHardware, "last/copyset": ofHardware, "token/": ofHardware, "event/": ofHardware, "state/recovery": ofHardware,
	"state/counter/": ofHardware, "state/clock": ofHardware,

	"state/copies/": derived, "state/codes/": derived, "state/classes/": derived, "media/head/": derived, "media/usage/": derived,
	"media/garbage/": derived, "last/entry": derived,

	"state/process/": transient, "state/elect/": transient, "state/remote/job/": transient, "defragment": transient, "backup/": transient,
	"media/deleting/": transient, "alerts": transient, "s3key-marker/": transient, "s3key-guard/": transient,

	"signon/secret": reported, "signon/check/": "excused: a restored user of single sign-on is suspended until the next sign-in",

	"state/access-pause": "excused: a restore that brings passwords or keys to a new cluster pauses access by itself",
	"former-user/":       "excused: the description has the salt of each present user, and a name that owns anything is refused",

	"media/pin/":   "excused: a clone comes back as a full medium",
	"media/trash/": "excused: a medium in the trash comes back as a deleted one",
	"secret/":      "excused: it signs the keys of NBD clients, which last a day",
}

// stateFates does the same for what servers note in a medium's record.
var stateFates = map[string]string{
	"bucket.rules": inCopy, "bucket.was": inCopy,
	"staging": transient, "import-lock": transient, "attachments": transient, "incomplete": transient,
	"kept": derived, "mirror": reported,
	"replica-of":   "excused: a copy follows no Redis server",
	"limits.admin": "excused: the limits in force come back, as an administrator's",
}

// constantsBelow returns the string constants of a package that begin with a prefix, without it.
func constantsBelow(t *testing.T, dir, prefix string) map[string]bool {
	files, err := filepath.Glob(dir + "/*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared := map[string]ast.Expr{}
	for _, path := range files {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		for _, d := range f.Decls {
			if d, ok := d.(*ast.GenDecl); ok && d.Tok == token.CONST {
				for _, spec := range d.Specs {
					for i, value := range spec.(*ast.ValueSpec).Values {
						declared[spec.(*ast.ValueSpec).Names[i].Name] = value
					}
				}
			}
		}
	}
	found := map[string]bool{}
	for _, e := range declared {
		if rest, is := strings.CutPrefix(stringOf(e, declared), prefix); is {
			found[rest] = true
		}
	}
	return found
}

// stringOf evaluates a concatenation of strings and constants. It returns "" for any other expression.
func stringOf(e ast.Expr, declared map[string]ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		text, _ := strconv.Unquote(e.Value)
		return text
	case *ast.Ident:
		return stringOf(declared[e.Name], declared)
	case *ast.BinaryExpr:
		return stringOf(e.X, declared) + stringOf(e.Y, declared)
	}
	return ""
}

// Whoever adds a kind of record has to decide what a restore of the whole cluster does with it.
func TestEveryRecordIsCarriedOrExcused(t *testing.T) {
	check := func(kinds map[string]bool, fates map[string]string) {
		for kind := range kinds {
			if fates[kind] == "" {
				t.Errorf("%q is neither carried nor excused: have a store keep it, or say here why a restored cluster can do without", kind)
			}
		}
		for kind := range fates {
			if !kinds[kind] {
				t.Errorf("%q has a fate, but no constant", kind)
			}
		}
	}
	check(constantsBelow(t, "internal/catalog", "/atoll/1/"), recordFates)
	states := constantsBelow(t, "internal/cluster/settings", "atoll.")
	delete(states, "")
	delete(states, "min-replicas") // It is a setting, and settings.Portable has all of those.
	check(states, stateFates)
}
