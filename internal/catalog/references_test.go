package catalog

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/atollstore/atoll/internal/catalog/kv"
)

// namingFields are the stored fields with the name of a medium, a directory or a user, by what keeps each from passing
// to a newcomer with that name (K11).
var namingFields = map[string]string{
	"the name itself":                           "Medium.Name Directory.Path User.Name",
	"references.follow changes it":              "RemoteRule.Paths RuleOptions.Exclude",
	"references.follow ties it to an ID":        "AccessKey.Bucket",
	"createUser refuses the name":               "Medium.Owner Directory.Owner MirrorOwner.Name",
	"it ends with the user's removal":           "AccessKey.User AccessKey.BucketOwner Certificate.User Grant.Owner",
	"it ends with the directory's removal":      "Grant.Directory",
	"it only limits its user":                   "User.Directory MirrorOwner.Directory RedisPort.User Fullness.Owners",
	"an address, which gives no right":          "RedisPort.Name",
	"the record also has the medium's ID":       "RemoteCopy.Name RemoteCopy.Owner RemoteJob.Name Defect.Name Finding.Name Finding.Substitute",
	"only sent while its bucket has that name":  "CarriedKey.User CarriedKey.Bucket CarriedKey.BucketOwner",
	"a policy's resources are named when shown": "Medium.Props",
	"a report, from which nothing is decided":   "Event.Object Event.Actor Event.Related Problem.Object Lack.Medium Stall.Medium",
}

// otherTextFields are the stored fields of text that name none of those.
var otherTextFields = map[string]string{
	"AccessKey": "ID Prefix Mirrors Review", "AccessPause": "Only", "Alert": "ID", "Authority": "Hash Cert", "Backup": "CA CAKey", "BackupKey": "Key",
	"CarriedKey": "ID Secret Prefix", "Certificate": "Server Host By Knows TokenHash Release", "Classes": "Class ColdClass",
	"Cluster": "Name", "CopyGroup": "Series ID", "Copyset": "Class", "Damage": "Err", "Defect": "Detail", "envelope": "W",
	"Event": "Kind Level Text Server Version Address Topic", "formerUser": "Salt", "GoodCopy": "ID", "Healing": "Err", "Lack": "Err",
	"Machine": "Name Boot", "Medium": "RestoredFrom RestoredCopy", "Mirror": "Name ID Peer Command GivenUp Kept Error Hint RevokedKeys",
	"MirrorSnapshot": "ID", "Node": "Member Addr Host Rack Path Label Detected", "PendingSnapshot": "ID Base", "Problem": "Code Text Fix",
	"Process":    "Host Roles API NBD Wire Member Version Unreachable ClientAPI",
	"Provider":   "Issuer ClientID CA Label ConsoleURLs Scopes NameClaim GroupsClaim Admins Users Viewers",
	"Remote":     "Name Address Identity Region CredentialsFile UsersFrom Profile Proxy KeyFile CAFile",
	"RemoteJob":  "ID Remote Rule CopyID Source Parent Origin Position Notes Error ErrorKind Hint",
	"RemoteCopy": "Keep Rule Error", "RemoteRule": "Name Remote Keep", "RemoteScrub": "Error", "RestoreLoss": "Files", "RuleLocks": "Error",
	"RuleOptions": "At TimeZone", "RuleState": "Error", "Schedule": "Spec Last", "Sentinel": "Addr", "SignOn": "Issuer Subject Suspended",
	"SignOnCheck": "RefreshToken ClientID Failure UserInfoClaim", "Stall": "Err", "Trash": "Source ExcludedBy", "User": "Hash Salt Review FromCluster",
	"MirrorOwner": "Account", "VolumeGateway": "Wire", "Webhook": "URL",
}

// storedTextFields reads the source, since reflection could not find a new type of record.
func storedTextFields(t *testing.T) (fields []string) {
	isText := regexp.MustCompile(`\bstring\b`)
	for _, path := range must(filepath.Glob("*.go"))(t) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		for node := range ast.Preorder(must(parser.ParseFile(token.NewFileSet(), path, nil, 0))(t)) {
			spec, ok := node.(*ast.TypeSpec)
			if !ok {
				continue
			}
			record, ok := spec.Type.(*ast.StructType)
			if !ok || !slices.ContainsFunc(record.Fields.List, func(f *ast.Field) bool { return f.Tag != nil }) {
				continue
			}
			for _, f := range record.Fields.List {
				for _, name := range f.Names {
					if name.IsExported() && isText.MatchString(types.ExprString(f.Type)) && (f.Tag == nil || !strings.Contains(f.Tag.Value, `"-"`)) {
						fields = append(fields, spec.Name.Name+"."+name.Name)
					}
				}
			}
		}
	}
	return fields
}

func TestEveryStoredNameIsAccountedFor(t *testing.T) {
	listed := map[string]bool{}
	for _, fields := range namingFields {
		for field := range strings.FieldsSeq(fields) {
			listed[field] = true
		}
	}
	for record, fields := range otherTextFields {
		for field := range strings.FieldsSeq(fields) {
			listed[record+"."+field] = true
		}
	}
	for _, field := range storedTextFields(t) {
		if !listed[field] {
			t.Errorf("%s is new: if it names a medium, a directory or a user, keep it from passing to a namesake and add it to namingFields; else to otherTextFields", field)
		}
		delete(listed, field)
	}
	for field := range listed {
		t.Errorf("%s is listed, but not stored", field)
	}
}

// namespace is a catalog with a remote.
type namespace struct {
	*Catalog
	t *testing.T
}

func inNamespace(t *testing.T, run func(*testing.T, namespace)) {
	synctest.Test(t, func(t *testing.T) {
		store := kv.NewMemory(kv.MemoryOptions{})
		defer store.Close()
		c := openCatalog(t, store.Client("server"))
		defer c.Close()
		must(c.Init(t.Context(), Cluster{Name: "one", Level: Level}))(t)
		must(c.AddRemote(t.Context(), Remote{Name: "vault"}))(t)
		run(t, namespace{c, t})
	})
}

func (n namespace) create(name, owner string) Medium {
	return must(n.CreateMedium(n.t.Context(), Medium{Name: name, Kind: KindFS, Size: 1 << 30, Owner: owner}))(n.t)
}

func (n namespace) find(name string) Medium { return must(n.MediumByName(n.t.Context(), name))(n.t) }

func (n namespace) move(from, to string) {
	n.t.Helper()
	if _, _, err := n.RenameMedium(n.t.Context(), n.find(from), to, RenameOptions{Replace: &Trash{}}); err != nil {
		n.t.Fatal(err)
	}
}

func (n namespace) trash(name string) Medium {
	return must(n.TrashMedium(n.t.Context(), n.find(name), Trash{}))(n.t)
}

func (n namespace) restore(m Medium, name string) {
	must(n.RestoreMedium(n.t.Context(), m.ID, name, true))(n.t)
}

func TestRulesFollowTheirMedia(t *testing.T) {
	for name, c := range map[string]struct {
		change func(namespace)
		want   string
	}{
		"rename":            {func(n namespace) { n.move("photos", "pictures") }, "[pictures vm] [vm/tmp]"},
		"into an exclusion": {func(n namespace) { n.move("photos", "vm/tmp") }, "[vm vm/tmp] []"},
		"rename by update": {func(n namespace) {
			m := n.find("photos")
			m.Name = "pictures"
			must(n.UpdateMedium(n.t.Context(), m))(n.t)
		}, "[pictures vm] [vm/tmp]"},
		"yielded name":         {func(n namespace) { must(n.YieldName(n.t.Context(), n.find("photos")))(n.t) }, "[photos photos-found-1 vm] [vm/tmp]"},
		"replaced":             {func(n namespace) { n.move("vm/disk", "photos") }, "[photos vm] [vm/tmp]"},
		"restored elsewhere":   {func(n namespace) { n.restore(n.trash("photos"), "old") }, "[old vm] [vm/tmp]"},
		"excluded and renamed": {func(n namespace) { n.move("vm/tmp", "vm/scratch") }, "[photos vm] [vm/scratch]"},
		"excluded and outside": {func(n namespace) { n.move("vm/tmp", "scratch") }, "[photos vm] []"},
		"excluded, then named": {func(n namespace) { n.move("vm/tmp", "photos") }, "[photos vm] []"},
		"exclusion replaced":   {func(n namespace) { n.move("vm/disk", "vm/tmp") }, "[photos vm] []"},
		"excluded and removed": {func(n namespace) { n.trash("vm/tmp") }, "[photos vm] []"},
		"excluded and back":    {func(n namespace) { n.restore(n.trash("vm/tmp"), "vm/back") }, "[photos vm] [vm/back]"},
		"restored beside its successor": {func(n namespace) {
			old := n.trash("photos")
			n.create("photos", "")
			n.restore(old, "old")
		}, "[photos vm] [vm/tmp]"},
	} {
		t.Run(name, func(t *testing.T) {
			inNamespace(t, func(t *testing.T, n namespace) {
				for _, name := range []string{"photos", "vm/disk", "vm/tmp"} {
					n.create(name, "")
				}
				rule := RemoteRule{Name: "daily", Remote: "vault", Keep: "daily=7", Paths: []string{"photos", "vm"}}
				rule.Exclude = []string{"vm/tmp"}
				must(n.AddRemoteRule(t.Context(), rule))(t)
				c.change(n)
				rule = n.State().RemoteRules["daily"]
				if got := fmt.Sprint(rule.Paths, rule.Exclude); got != c.want {
					t.Errorf("paths and exclusions: %s, want %s", got, c.want)
				}
			})
		})
	}
}

// The keys have no BucketID at first, like those of release 0.5.0, and are too many for one transaction.
func TestKeysFollowTheirBucket(t *testing.T) {
	inNamespace(t, func(t *testing.T, n namespace) {
		ctx, alice := t.Context(), must(n.CreateUser(t.Context(), User{Name: "alice"}))(t)
		add := func(bucket, owner string) string {
			k, _, err := n.CreateAccessKey(ctx, AccessKey{User: "alice", UserCreated: alice.Created, Bucket: bucket, BucketOwner: owner}, nil)
			wantErr(t, err, nil)
			return k.ID
		}
		site, ofVersion, ofBob := n.create("site", "alice"), add("site--at--1", "alice"), add("site", "bob")
		var keys []string
		for range maxTxnOps + 1 {
			keys = append(keys, add("site", "alice"))
		}
		want := func(id, bucket string, m Medium, deleted bool) {
			t.Helper()
			k := must(n.AccessKey(ctx, id))(t)
			if k.Bucket != bucket || k.BucketID != m.ID || k.BucketDeleted != deleted || k.Usable(alice) == deleted {
				t.Fatalf("the key is for %s (%v, deleted: %v), want %s (%v, %v)", k.Bucket, k.BucketID, k.BucketDeleted, bucket, m.ID, deleted)
			}
		}
		n.move("site", "shop")
		n.create("site", "alice")
		for _, id := range keys {
			want(id, "shop", site, false)
		}
		want(ofVersion, "shop--at--1", site, false)
		want(ofBob, "site", Medium{}, false)

		n.move("site", "shop")
		want(keys[0], "shop", site, true)
		n.restore(site, "old")
		want(keys[0], "old", site, false)
		wantErr(t, n.RebindAccessKey(ctx, keys[0], n.find("shop").ID), nil)
		want(keys[0], "old", site, false)

		must(n.PurgeMedium(ctx, n.trash("old").ID))(t)
		successor := n.create("old", "alice")
		wantErr(t, n.RebindAccessKey(ctx, keys[0], successor.ID), nil)
		want(keys[0], "old", successor, false)
		want(keys[1], "old", site, true)
	})
}

func TestNewUserGetsNothingOfItsName(t *testing.T) {
	inNamespace(t, func(t *testing.T, n namespace) {
		ctx := t.Context()
		refused := func(u User) {
			t.Helper()
			_, err := n.CreateUser(ctx, u)
			wantErr(t, err, ErrNameOwns)
		}
		alice := must(n.CreateUser(ctx, User{Name: "alice"}))(t)
		n.create("home/files", "alice")
		wantErr(t, n.RemoveUser(ctx, "alice"), nil)
		refused(User{Name: "alice"})
		refused(User{Name: "alice", Directory: "home"})
		_, err := n.ImportUser(ctx, User{Name: "alice"})
		wantErr(t, err, ErrNameOwns)
		must(n.ImportUser(ctx, alice))(t)
		wantErr(t, n.RemoveUser(ctx, "alice"), nil)

		files := n.trash("home/files")
		refused(User{Name: "alice", Directory: "home"})
		must(n.PurgeMedium(ctx, files.ID))(t)
		refused(User{Name: "alice"})
		must(n.SetDirectoryOwner(ctx, "home", Root))(t)
		second := must(n.CreateUser(ctx, User{Name: "alice"}))(t)
		n.create("hers", "alice")
		wantErr(t, n.RemoveUser(ctx, "alice"), nil)
		if again := must(n.AdoptUser(ctx, User{Name: "alice"}))(t); alice.Salt != "" || second.Salt == "" || again.Salt != second.Salt {
			t.Errorf("the salts are %q, %q for a namesake, and %q after adoption", alice.Salt, second.Salt, again.Salt)
		}

		// Release 0.5.0 leaves no trace of a removed user but what it owned.
		n.create("left", "bob")
		refused(User{Name: "bob"})
		must(n.CreateMedium(ctx, Medium{Name: "copy", Kind: KindFS, Size: 1 << 30, Owner: "carol", RestoredFrom: "cluster/medium"}))(t)
		refused(User{Name: "carol"})
		must(n.ImportUser(ctx, User{Name: "carol"}))(t)
	})
}
