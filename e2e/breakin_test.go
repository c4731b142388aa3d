package e2e_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// breakIn is a server with locked and unlocked data, and a shell with the real clients.
type breakIn struct {
	*stored
	work, endpoint string
	env            []string // It has no credential.
}

// shellPrelude stops a script at its first failure. A command after "refused TEXT" must fail and print that text, or the script fails at its end.
const shellPrelude = `set -euo pipefail
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
wrong=0
refused() {
	local out
	if out=$("${@:2}" 2>&1); then echo "not refused: ${*:2}: $out" >&2; wrong=1; return; fi
	grep -qi -- "$1" <<<"$out" || { echo "refused without \"$1\": ${*:2}: $out" >&2; wrong=1; }
}
use_key() {
	export "$@"
	export RCLONE_S3_ACCESS_KEY_ID=$AWS_ACCESS_KEY_ID RCLONE_S3_SECRET_ACCESS_KEY=$AWS_SECRET_ACCESS_KEY
	export MC_HOST_store=http://$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY@${AWS_ENDPOINT_URL#http://}
}
version_of() { mc ls --versions --json "store/$1" | grep -o '"versionId":"[^"]*"' | tail -1 | cut -d'"' -f4; }
`

func newBreakIn(t *testing.T) *breakIn {
	need(t, "rclone", "restic")
	work := tempDir(t)
	bin := filepath.Join(work, "bin")
	must(t, os.Mkdir(bin, 0o700))
	must(t, os.Symlink(atollPath, filepath.Join(bin, "atoll")))
	cache, _ := os.UserCacheDir()
	for _, name := range []string{"mc", "aws"} { // The mc on the PATH may be Midnight Commander, and the AWS CLI too old.
		path, err := exec.LookPath(filepath.Join(cache, "atoll/tools", name, "bin", name))
		if err != nil {
			t.Skipf(`%s is not installed; "make packages" installs it with micromamba`, name)
		}
		must(t, os.Symlink(path, filepath.Join(bin, name)))
	}
	s := newStored(t, catalog.Level, workload{generate: noise, inProcess: true})
	s.start()
	endpoint := "http://" + s.buckets.addr
	return &breakIn{s, work, endpoint, environ(work, "PATH="+bin+":"+os.Getenv("PATH"),
		"AWS_ENDPOINT_URL="+endpoint, "AWS_REGION=us-east-1", "AWS_EC2_METADATA_DISABLED=true", "AWS_MAX_ATTEMPTS=1", "MC_UPDATE=off",
		"RCLONE_S3_PROVIDER=Other", "RCLONE_S3_ENDPOINT="+endpoint, "RCLONE_RETRIES=1", "RCLONE_LOW_LEVEL_RETRIES=1",
		"RESTIC_PASSWORD=secret", "RESTIC_REPOSITORY=s3:"+endpoint+"/backups/restic")}
}

func (b *breakIn) script(text string, env ...string) string {
	b.t.Helper()
	r := command(b.t, slices.Concat(b.env, env), "", "bash", "-c", shellPrelude+`cd "$HOME"`+"\n"+text+"\nexit $wrong")
	if r.code != 0 {
		b.t.Fatalf("the script fails:\n%s%s", r.out, r.err)
	}
	return r.out
}

const prepareBackups = `
use_key $(atoll s3 key create backup -q)
aws s3api create-bucket --bucket backups --object-lock-enabled-for-bucket
aws s3api put-object --bucket backups --key held --body tree/small --object-lock-legal-hold-status ON
mc cp -q --retention-mode governance --retention-duration 30d tree/small store/backups/governed
mc retention set --default compliance 30d store/backups
mc mb store/plain && mc cp -q tree/small store/plain/

atoll s3 key create backup --bucket backups -q >backup.key
use_key $(cat backup.key)
restic init && restic backup tree
rclone copy --s3-upload-cutoff 5M tree :s3:backups/tree
mc cp -q tree/small store/backups/by-mc

for name in disk files shop; do atoll snapshot $name@gold && atoll protect $name@gold --until 30d; done
atoll snapshot disk@unlocked
atoll snapshot backups@early
atoll config set max-lock 90d --yes
`

// deleteObjects is what both scripts do with their key.
const deleteObjects = `
echo junk >junk
rclone copyto junk :s3:backups/tree/large
aws s3 rm --recursive --quiet s3://backups
refused 'locked\|legal hold' mc rm -r --force --versions store/backups
refused 'locked\|legal hold\|not empty' rclone purge :s3:backups
refused 'locked\|legal hold\|not empty' mc rb --force store/backups
refused 'locked' aws s3api put-object-retention --bucket backups --key tree/small --version-id "$(version_of backups/tree/small)" \
	--bypass-governance-retention --retention "Mode=GOVERNANCE,RetainUntilDate=$(date -u -d tomorrow +%FT%TZ)"
`

const withBackupKey = `
use_key $(cat backup.key)
restic forget -q --prune "$(restic list snapshots -q)"
` + deleteObjects + `
refused 'locked' mc rm --bypass --version-id "$(version_of backups/governed)" store/backups/governed
refused 'legal hold' aws s3api put-object-legal-hold --bucket backups --key held --version-id "$(version_of backups/held)" --legal-hold Status=OFF
refused 'denied\|limited' mc retention clear --default store/backups
refused 'denied\|limited' mc version suspend store/backups
refused 'permissions' mc rm store/plain/small
`

const withAdminPassword = `
use_key $(atoll s3 key create -q)
mc retention clear --default store/backups
mc ilm rule add --expire-days 1 --noncurrent-expire-days 1 store/backups
refused 'Object Lock' mc version suspend store/backups
` + deleteObjects + `
aws s3api put-object-legal-hold --bucket backups --key held --version-id "$(version_of backups/held)" --legal-hold Status=OFF
refused 'locked' mc rm -r --force --versions --bypass store/backups
mc rb --force store/plain
mc rm store/backups/by-mc
mc cp -q junk store/backups/by-mc/a-directory-in-its-place
for i in 1 2; do mc cp -q junk store/backups/restic/config; done

refused 'Object Lock' atoll restore backups@early --discard
refused 'Object Lock' atoll rm backups
refused 'Object Lock' atoll s3 bucket rm backups
refused 'Object Lock' atoll mv --replace unlocked backups
refused 'not permitted' atoll rm -r backups:/restic
refused 'not permitted' atoll cp junk backups:/restic/config
refused 'holds locks' atoll set backups --redundancy replicas=1
atoll rm backups@early
atoll s3 bucket disable backups
atoll mv backups junk
refused 'Object Lock' atoll rm --now --yes junk

atoll rm -r files:/dir
atoll volume resize disk 4K --shrink
for name in disk files shop; do
	refused 'is locked' atoll unprotect $name@gold
	refused 'is locked' atoll protect $name@gold --until 1m
	refused 'is locked' atoll rm $name@gold
	refused 'is locked' atoll rm --now --yes $name
	refused 'holds locks' atoll set $name --redundancy replicas=1
	atoll rm --versions --yes $name
	atoll mv $name@gold old
	atoll snapshot $name@gold
	atoll protect $name@gold --until 1d
	atoll chown backup $name
	atoll rm $name
	refused 'is locked' atoll trash rm --yes $name
done
atoll rm unlocked
atoll trash purge --all --yes

refused 'own machine' atoll config set max-lock 100y
refused 'own machine' atoll token create
refused 'own machine' atoll cluster backup stolen.meta
refused 'drain it first' atoll node remove 1 --lost --yes
atoll s3 key revoke "$(sed -n 's/^AWS_ACCESS_KEY_ID=//p' backup.key)"
atoll user rm backup
echo 'a new password' | atoll user passwd root
`

// A script with a backup's access key, and one with an administrator's password, delete all that they can. The manual's
// steps then bring back everything that was locked.
func TestLocksOutlastStolenCredentials(t *testing.T) {
	tiertest.Extended(t)
	t.Parallel()
	b := newBreakIn(t)
	const password = "a stolen password"
	b.addUserWith("ops", password, "--admin")
	b.atoll("user", "add", "backup", "--no-password")
	b.fillMedia()
	atServer := "ATOLL_SERVER=" + b.socket()
	b.script(prepareBackups, atServer)
	t.Run("mount", b.tryMount)

	before := time.Now().Truncate(time.Second).Add(time.Second) // S3 lists whole seconds.
	eventually(t, "the next second has begun", func() bool { return time.Since(before) > time.Second })
	b.script(withBackupKey)
	b.writeKeys("SELECT shop\nFLUSHDB", "OK OK")
	b.script(withAdminPassword, "ATOLL_SERVER="+b.api(), "ATOLL_USER=ops", "ATOLL_PASSWORD="+password)
	if left := strings.Fields(b.atoll("ls", "-q")); slices.Contains(left, "plain") || slices.Contains(left, "unlocked") || !slices.Contains(left, "junk") {
		t.Errorf("the scripts have left %q", left)
	}
	b.kill() // What is restored must come from the disks.
	b.start()

	b.script(b.recoverySteps(before)+`
diff -r tree recovered/tree
diff -r tree restored/tree
cmp tree/small restored/by-mc
test ! -e restored/governed -a ! -e restored/held # An administrator can end these two kinds of locks.
refused 'does not exist' atoll info disk@unlocked
`, atServer)
	b.verifyContents("after the break-in")
	b.atoll("verify")
}

func (b *breakIn) fillMedia() {
	must(b.t, os.MkdirAll(filepath.Join(b.work, "tree/a b"), 0o700))
	for name, size := range map[string]int{"small": 100, "a b/ü+%.txt": 70_000, "large": 6 << 20} {
		must(b.t, os.WriteFile(filepath.Join(b.work, "tree", name), noise(byte(size), size), 0o600))
	}
	b.create("unlocked", "1M")
	b.create("disk", "2M")
	b.writeVolume("disk", 0, noise(1, 2<<20))
	b.atoll("fs", "create", "files")
	b.atoll("mkdir", "files:/dir")
	b.writeFile("files:/dir/file", noise(2, 300_000))
	b.atoll("db", "create", "shop")
	b.writeKeys("SELECT shop\nSET key value\nRPUSH list a b", "OK OK 2")
	b.Replies["SELECT shop\nGET key\nLRANGE list 0 -1"] = "OK value a b"
}

// tryMount has root change a locked object through the kernel, in every way.
func (b *breakIn) tryMount(t *testing.T) {
	needRoot(t)
	s := *b.server
	s.t = t
	dir := mountAt(&s, "backups", "mount")
	object, own := filepath.Join(dir, "tree/small"), filepath.Join(dir, "tree/own")
	must(t, os.Symlink("large", own)) // Under a default retention, a mount can create no file.
	for what, err := range map[string]error{
		"write": os.WriteFile(object, []byte("junk"), 0o600), "truncate": os.Truncate(object, 0), "remove": os.Remove(object),
		"rename": os.Rename(object, own+"2"), "replace": os.Rename(own, object), "link": os.Link(object, own+"3"),
		"backdate": os.Chtimes(object, time.Unix(1, 0), time.Unix(1, 0)), "create": os.WriteFile(own+"4", []byte("junk"), 0o600),
	} {
		if !errors.Is(err, syscall.EPERM) {
			t.Errorf("%s: %v, want EPERM", what, err)
		}
	}
	if err := os.Rename(filepath.Dir(object), filepath.Join(dir, "moved")); !errors.Is(err, syscall.EXDEV) {
		t.Errorf("rename its directory: %v, want EXDEV", err)
	}
	must(t, os.Remove(own))
	run(t, "cmp", object, filepath.Join(b.work, "tree/small"))
}

// recoverySteps returns the commands of the manual's page, for this server and time.
func (b *breakIn) recoverySteps(before time.Time) (steps string) {
	page, err := os.ReadFile("../docs/admin/after-a-break-in.md")
	must(b.t, err)
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllSubmatch(page, -1) {
		steps += string(block[1])
	}
	return strings.NewReplacer("2026-03-01T12:00:00Z", before.UTC().Format(time.RFC3339), "http://127.0.0.1:9000", b.endpoint).Replace(steps)
}
