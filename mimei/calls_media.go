package mimei

// MiMeiPublish returns where the newest version can be had. Upstream announces that
// in a table that all nodes share; here every server of the cluster has each version
// as soon as it is made, so there is nothing to announce.
func (c *Client) MiMeiPublish(sid, dhts, mid string) ([]Provider, error) {
	return ask[[]Provider](c, "MiMeiPublish", sid, dhts, mid)
}

// MiMeiFindProvs returns the servers that have the newest version, at most count.
func (c *Client) MiMeiFindProvs(sid, dhts, mid string, count int) ([]Provider, error) {
	return ask[[]Provider](c, "MiMeiFindProvs", sid, dhts, mid, count)
}

// MMSum returns a digest of what a version has: the same for the same keys, values
// and files, whatever their history. It reads everything.
func (c *Client) MMSum(sid, mid, ver string, tp ...string) (string, error) {
	return ask[string](c.slow(), "MMSum", flat(tp, sid, mid, ver)...)
}

// MMCreate makes a medium, and returns its id. The same user gets the same medium
// for the same appid, ext and mark; the mark "{{auto}}" is a new one each time.
func (c *Client) MMCreate(sid, appid, ext, mark string, tp byte, right uint64) (string, error) {
	return ask[string](c, "MMCreate", sid, appid, ext, mark, tp, right)
}

// MMOpen opens a medium: its present state with ver "cur" or "", "last", "release"
// or a version by number. Of a file system a path can follow.
func (c *Client) MMOpen(sid, mid, ver string, opt ...string) (string, error) {
	return ask[string](c, "MMOpen", flat(opt, sid, mid, ver)...)
}

// MMList returns the mids with a prefix that the session may know of.
func (c *Client) MMList(sid, prefix string) ([]string, error) {
	return ask[[]string](c, "MMList", sid, prefix)
}

// MMDelete moves a medium to the trash, from which an administrator can take it
// back. ErrReferenced if others refer to it, unless opt has "force=true".
func (c *Client) MMDelete(sid, mid string, opt ...string) error {
	return tell(c, "MMDelete", flat(opt, sid, mid)...)
}

// MMBackup makes a version of what is committed, with the references, and returns
// its number. Options: delref=true takes the references from cur, rmlastver=true
// deletes the version before unless it is released, ifchanged=true makes none when
// nothing has changed.
func (c *Client) MMBackup(sid, mid, memo string, opt ...string) (string, error) {
	return ask[string](c, "MMBackup", flat(opt, sid, mid, memo)...)
}

// MMRelease makes a version the released one, and returns its number. With ver
// "cur" it makes one first.
func (c *Client) MMRelease(sid, mid, ver string) (string, error) {
	return ask[string](c, "MMRelease", sid, mid, ver)
}

// MMRestore makes cur what it was at a version, references included. Option:
// backup=true makes a version of cur before.
func (c *Client) MMRestore(sid, mid, ver string, opt ...string) error {
	return tell(c, "MMRestore", flat(opt, sid, mid, ver)...)
}

// MMDelVers deletes versions and returns how many there were; "cur" takes back
// what has changed since the last. A released version is not deleted, nor one that
// is referred to by its number unless "force=true" is among them, nor are the others then.
func (c *Client) MMDelVers(sid, mid string, vers ...string) (int64, error) {
	return ask[int64](c, "MMDelVers", flat(vers, sid, mid)...)
}

// MMDiff lists the keys that differ between two versions; "cur" is one, too.
func (c *Client) MMDiff(sid, mid, v1, v2 string) ([]Change, error) {
	return ask[[]Change](c.slow(), "MMDiff", sid, mid, v1, v2)
}

// MMClone makes a medium of the caller's that begins as a version of another, with
// the same appid and ext, and returns its mid.
func (c *Client) MMClone(sid, mid, ver, mark string) (string, error) {
	return ask[string](c, "MMClone", sid, mid, ver, mark)
}

// MMAddRef adds references to cur: to Mac files, and to media or versions of them
// ("mid:ver"). It returns for how many that was possible, and an error if for none.
func (c *Client) MMAddRef(sid, mid string, fileids ...string) (int, error) {
	return ask[int](c, "MMAddRef", flat(fileids, sid, mid)...)
}

// MMDelRef takes references from cur, and returns how many there were.
func (c *Client) MMDelRef(sid, mid string, fileids ...string) (int, error) {
	return ask[int](c, "MMDelRef", flat(fileids, sid, mid)...)
}

// MMGetRef returns the references of cur, or of a version.
func (c *Client) MMGetRef(sid, mid string, ver ...string) (map[string]int, error) {
	return ask[map[string]int](c, "MMGetRef", flat(ver, sid, mid)...)
}

// MMGetRefs returns the references of versions by what they were called; of all
// and cur if none is named.
func (c *Client) MMGetRefs(sid, mid string, vers ...string) (map[string]map[string]int, error) {
	return ask[map[string]map[string]int](c, "MMGetRefs", flat(vers, sid, mid)...)
}

// MMSetRight sets the rights of everyone and the groups, with member "", or of one
// user.
func (c *Client) MMSetRight(sid, mid, member string, right uint64) error {
	return tell(c, "MMSetRight", sid, mid, member, right)
}

// MMGetRight returns the rights that a user has, or with uid "" those of everyone
// and the groups.
func (c *Client) MMGetRight(sid, mmid, uid string) (uint64, error) {
	return ask[uint64](c, "MMGetRight", sid, mmid, uid)
}

// SetUserInfo changes what others who have logged in can learn of the session's user, by
// GetVar "userinfo": a name, a picture, whatever programs agree on. nil removes an entry.
func (c *Client) SetUserInfo(sid string, m map[string]any) error {
	return tell(c, "SetUserInfo", sid, m)
}

// GrantService says what a user may ask of this cluster, or with uid "" everyone of whom
// nothing else is said. Without terms that is forgotten. Services and their terms are
//
//	mimei  create: whether the user may make media ("true"); media: how many ("" any);
//	       bytes: how much its Mac files and temporary ones may have ("" any)
//	sync   allow: whether the user may have media fetched from other clusters ("false")
//
// Only administrators may, who may do all of that themselves.
func (c *Client) GrantService(sid, uid, service string, terms map[string]string) error {
	return tell(c, "GrantService", sid, uid, service, terms)
}

// MMGetAppDataID returns the mid of an application's data: of the application itself with
// tp "App", of this cluster with "Node", of a user with "User". owner is a uid; "" is the
// application's author, the cluster's root, or the session's user. They need not be there.
func (c *Client) MMGetAppDataID(sid, aid, tp, owner, mark string) (string, error) {
	return ask[string](c, "MMGetAppDataID", sid, aid, tp, owner, mark)
}

// MMCreateAppData makes the database for an application's data, if it is not there, and
// returns its mid. Only its owner and administrators may.
func (c *Client) MMCreateAppData(sid, aid, tp, owner, mark string, right uint64) (string, error) {
	return ask[string](c, "MMCreateAppData", sid, aid, tp, owner, mark, right)
}

// MMOpenAppData is MMOpen for an application's data.
func (c *Client) MMOpenAppData(sid, aid, tp, owner, ver, mark string) (string, error) {
	return ask[string](c, "MMOpenAppData", sid, aid, tp, owner, ver, mark)
}

// MMOpenUrl is MMOpen for "mm://MID[:VER][/PATH]".
func (c *Client) MMOpenUrl(sid, ps string) (string, error) {
	return ask[string](c, "MMOpenUrl", sid, ps)
}

// MMExport writes a version to a temporary file, whose handle it returns: MFGetData reads
// it, MMImport takes it in another cluster. With a version before as base, only what
// differs from that, and the files that it does not refer to. It is signed by the author's
// cluster, so copies cannot be exported further.
func (c *Client) MMExport(sid, mid, ver string, base ...string) (string, error) {
	return ask[string](c.slow(), "MMExport", flat(base, sid, mid, ver)...)
}

// MMImport takes in what MMExport has written in another cluster, from the temporary file
// of a handle, and returns the medium and its new version. The medium keeps its mid; who
// brings it may administer the copy. Cur must be as the last version left it: it becomes
// the new one. When that fails, cur and the versions are what they were.
func (c *Client) MMImport(fsid string) (*Imported, error) {
	return ask[*Imported](c.slow(), "MMImport", fsid)
}

// MMSync fetches a version of a medium from another cluster, with the files that it refers
// to, and returns its number. Only what differs from the newest version that both have
// comes over. from is https://HOST:PORT; ppt=PASSPORT of a user who may read the medium
// there is needed, ca=HASH of that cluster's authority, which GetVar "ca" tells there.
func (c *Client) MMSync(sid, mid, from, ver string, opt ...string) (string, error) {
	return ask[string](c.slow(), "MMSync", flat(opt, sid, mid, from, ver)...)
}

// MMPublish is MMSync from the other side: it brings a version to another cluster, with the
// files that it refers to, and returns its number. The options are those of MMSync.
func (c *Client) MMPublish(sid, mid, to, ver string, opt ...string) (string, error) {
	return ask[string](c.slow(), "MMPublish", flat(opt, sid, mid, to, ver)...)
}

// MMProvide is MMSync of the last version, now and every hour, until MMUnprovide or the end
// of the passport: so this cluster serves the medium, too. It returns the version that is here.
func (c *Client) MMProvide(sid, mid, from string, opt ...string) (string, error) {
	return ask[string](c.slow(), "MMProvide", flat(opt, sid, mid, from)...)
}

// MMUnprovide ends what MMProvide has begun, and reports whether it had. The versions that
// are here stay.
func (c *Client) MMUnprovide(sid, mid string) (bool, error) {
	return ask[bool](c, "MMUnprovide", sid, mid)
}
