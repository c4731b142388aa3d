package e2e_test

import (
	"fmt"
	"os"
	"strings"
)

// consoleMedium is what the console's tests check of a medium.
type consoleMedium struct {
	SizeBytes, QuotaBytes, Redundancy, Schedule, Owner, Parent string
	Limits                                                     map[string]struct{ Rate, Burst, BurstSeconds string }
}

func (b *browser) medium(name string) (m consoleMedium) {
	b.t.Helper()
	b.call("VolumeService/GetVolume", params{"name": name}, &m)
	return m
}

// consoleVolume follows a volume from its creation to the trash.
func consoleVolume(b *browser) {
	name := b.user() + "-disk"
	b.open("#volumes")
	b.click("New volume…")
	b.fill("Name", name)
	b.fill("Size", "ten")
	b.click("Create")
	b.seeIn("dialog .error", `"ten"`)
	b.look("create")
	b.fill("Size", "10GB")
	b.fill("Redundancy", "replicas=2")
	b.submit("Create")
	b.see("rounded up", "atoll volume create "+name+" 10GB --redundancy replicas=2")
	b.seeIn("#page", "9.31 GiB", "2 replicas", "No versions yet", "0 B hold data")
	if got := b.medium(name).SizeBytes; got != "10000003072" { // The size is rounded as on the command line.
		b.t.Errorf("10GB are %s bytes", got)
	}

	b.click("Edit size")
	b.submit("Resize") // The size is unchanged.
	b.click("Edit size")
	b.fill("New size", "64M")
	b.click("Resize")
	b.seeIn("dialog .error", "less than the present size")
	b.click("Allow shrinking, which discards the data beyond the new size")
	b.submit("Resize")
	b.seeIn(".facts", "64 MiB")
	b.click("Edit size")
	b.fill("New size", "+64M")
	b.submit("Resize")
	b.seeIn(".facts", "128 MiB")

	b.click("Edit redundancy")
	b.seeIn("dialog", "3 replicas")
	b.step("see", "dialog", []string{"4+2"}, false) // There are three nodes.
	b.fill("Redundancy", "replicas=3")
	b.submit("Save")
	b.seeIn(".facts", "3 replicas")

	consoleVersions(b, name)

	b.click("Edit schedule")
	b.fill("Daily", "many")
	b.click("Save")
	b.seeIn("dialog .error", "not a number")
	b.fill("Daily", "7")
	b.fill("Other intervals", "15m:8")
	b.look("schedule")
	b.submit("Save")
	b.seeIn(".facts", "7 daily, 8 every 15m")
	b.click("Edit schedule")
	b.fill("Daily", "")
	b.submit("Save")
	if got := b.medium(name).Schedule; got != "every=15m:8" {
		b.t.Errorf("schedule %q", got)
	}

	b.click("Actions for "+name, "Rename…")
	b.fill("New name", name+"2")
	b.submit("Rename")
	b.seeIn("h1", name+"2")
	b.click("Actions for "+name+"2", "Move to trash…")
	b.submit("Move to trash")
	b.step("loaded", "#volumes")
	b.seeNo(name + "2")

	b.open("#trash")
	b.clickNear(name+"2", "Restore…")
	b.fill("Name", name+"3")
	b.submit("Restore")
	b.seeNo(name + "2")
	b.open("#medium/" + name + "3")
	b.seeIn("#page", "monday")
}

// consoleVersions begins and ends on the page of a volume without versions.
func consoleVersions(b *browser, name string) {
	snapshot := func(version, memo string) {
		b.click("Snapshot…")
		b.fill("Name of the version", version)
		b.fill("Note", memo)
		b.submit("Snapshot")
		b.seeIn("table", version)
	}
	snapshot("monday", "before the upgrade")
	snapshot("tuesday", "")
	snapshot("mistake", "<b>oops</b>")
	b.seeIn("table", "Current state", "before the upgrade", "<b>oops</b>")

	b.click("Actions for "+name+"@mistake", "Protect")
	b.seeIn("table", "protected")
	b.click("Actions for "+name+"@mistake", "Unprotect")
	b.seeNo("protected")
	b.click("Actions for "+name+"@mistake", "Delete…")
	b.submit("Delete")
	b.seeNo("mistake")

	b.click("Actions for "+name+"@tuesday", "Edit…")
	b.fill("Name of the version", "wednesday")
	b.fill("Note", "tested")
	b.submit("Save")
	b.click("Actions for "+name+"@wednesday", "Make it the release")
	b.seeIn("table", "release tested")

	b.clickNear("monday", "Restore…")
	b.submit("Restore")
	b.see("The state before is version 4")
	var history struct{ CurParent string }
	if b.call("VersionService/ListVersions", params{"name": name}, &history); history.CurParent != "1" {
		b.t.Errorf("the current state grew from version %q, want 1", history.CurParent)
	}

	b.click("Actions for "+name+"@wednesday", "Clone…")
	b.fill("Name of the clone", name+"-clone")
	b.submit("Clone")
	b.seeIn("#page", "Cloned from "+name+"@")
	b.call("VersionService/CloneVersion", params{"source": name + "-clone", "name": name + "-grandchild"}, nil)
	b.open("#medium/" + name)
	b.seeIn("table", name+"-grandchild clone "+name+"-clone clone @2 wednesday")
	b.look("volume-" + b.user())

	b.click(name + "-grandchild")
	b.seeIn("h1", "-grandchild")
	b.click("Actions for "+name+"-grandchild", "Flatten…")
	b.submit("Flatten")
	eventually(b.t, "the clone is flat", func() bool { return b.medium(name+"-grandchild").Parent == "" })
	b.open("#medium/" + name)
}

// consoleAdministration covers what only administrators may change.
func consoleAdministration(b *browser) {
	const name = "vm/limited"
	image := b.s.dir + "/image"
	if err := os.WriteFile(image, []byte(strings.Repeat("data", 1<<18)), 0o600); err != nil {
		b.t.Fatal(err)
	}
	b.s.atoll("volume", "import", image, name)
	b.s.atoll("snapshot", name+"@imported")
	b.load("#medium/vm%2Flimited")
	b.see("1 MiB hold data")
	b.fill("Compare with", "imported")
	b.click("Refresh")
	b.see("0 B changed since imported")

	b.click("Edit quota")
	b.fill("Quota", "5GB")
	b.submit("Save")
	b.click("Edit limits")
	b.fill("Operations/s", "fast")
	b.click("Save")
	b.seeIn("dialog .error", "not a limit")
	b.fill("Operations/s", "1000:5000:1m")
	b.fill("Bytes written/s", "50M")
	b.look("limits")
	b.submit("Save")
	b.seeIn(".facts", "1000 IOPS, 50 MiB/s written", "4.66 GiB")
	b.click("Actions for "+name, "Change owner…")
	b.fill("Owner", plainUser)
	b.submit("Save")
	b.seeIn(".facts", "Owner "+plainUser)
	m := b.medium(name)
	if got := fmt.Sprint(m.QuotaBytes, m.Limits); got != "5000000000map[iops:{1000 5000 60} writeBytes:{52428800  }]" {
		b.t.Errorf("quota and limits: %s", got)
	}

	b.click("Edit limits")
	b.fill("Operations/s", "")
	b.submit("Save")
	b.seeIn(".facts", "Limits 50 MiB/s written")
	b.click("Edit quota")
	b.fill("Quota", "")
	b.submit("Save")
	b.seeIn(".facts", "Quota none")
}

// Actions on several rows touch exactly those that are selected and pass the filter.
func consoleBulk(b *browser) {
	prefix := b.user() + "-bulk-"
	b.open("#db")
	b.click("New database…")
	b.fill("Name", prefix+"kept")
	b.submit("Create")
	b.seeIn("h1", prefix+"kept")
	for _, name := range []string{"old1", "old2", "old3"} {
		b.create("db", prefix+name)
	}
	b.open("#db")
	b.fill("Filter", prefix)
	b.click("Select all")
	b.see("4 selected")
	b.fill("Filter", prefix+"old")
	b.see("3 selected")
	b.look("bulk")
	b.click("Snapshot…")
	b.submit("Snapshot")
	b.see("Created versions of 3 databases")

	b.click("Move to trash…")
	b.call("NamespaceService/Rename", params{"from": prefix + "old2", "to": prefix + "away"}, nil)
	b.call("NamespaceService/Rename", params{"from": prefix + "kept", "to": prefix + "old2"}, nil)
	b.click("Move to trash")
	b.seeIn("dialog", "1 of 3 failed", prefix+"old2 is another medium now")
	b.call("NamespaceService/Rename", params{"from": prefix + "old2", "to": prefix + "kept"}, nil)
	b.call("NamespaceService/Rename", params{"from": prefix + "away", "to": prefix + "old2"}, nil)
	b.submit("Move to trash") // This retries only the one that failed.
	b.see("Moved 3 databases to the trash", "Nothing matches")
	b.fill("Filter", prefix)
	b.seeIn("table", prefix+"kept")

	b.open("#trash")
	b.click("Select "+prefix+"old1", "Restore…")
	b.submit("Restore")
	b.seeNo(prefix + "old1")
	b.click("Actions for "+prefix+"old2", "Delete permanently…")
	b.submit("Delete permanently")
	b.seeNo(prefix + "old2")
	b.click("Select "+prefix+"old3", "Delete permanently…")
	b.submit("Delete permanently")
	b.seeNo(prefix + "old3")
	b.open("#db")
	b.seeIn("table", prefix+"old1")
	b.seeNo(prefix+"old2", prefix+"old3")
}

// A list of 10,000 media sorts and filters all of them, and draws only one page. To create them
// would take minutes, so the test answers the listing call itself.
func consoleLongList(b *browser) {
	b.eval(`{
		const realFetch = fetch
		globalThis.fetch = async (url, options) => {
			if (!url.endsWith('/ListVolumes')) return realFetch(url, options)
			const {after, limit} = JSON.parse(options.body)
			const first = Number(after)
			const volumes = Array.from({length: limit}, (_, i) => ({
				id: 'id' + (first + i), name: 'disk' + (first + i), kind: 'volume', owner: 'root', redundancy: 'replicas=3',
				created: '2026-01-01T00:00:00Z', sizeBytes: String(((first + i) * 7919 % 10000 + 1) * 2 ** 30), mappedBytes: '0', versions: 0,
			}))
			return Response.json({volumes, next: first + limit < 10000 ? String(first + limit) : undefined})
		}
	}`, nil)
	defer b.load("#trash")
	const firstRow = "tbody tr:first-child"
	b.open("#volumes")
	b.see("1–50 of 10,000 volumes")
	b.until(`document.querySelectorAll('tbody tr').length === 50`)
	b.click("Next")
	b.seeIn(firstRow, "disk50 ") // Numbers in names sort by value.
	b.click("Name")
	b.seeIn(firstRow, "disk9999 ")
	b.click("Size")
	b.seeIn(firstRow, "disk2321 9.77 TiB")
	b.click("Select all")
	b.see("10,000 selected")
	b.fill("Filter", "disk123")
	b.see("11 selected", "11 volumes")
}

// The commands on a medium's page have this server's ports.
func consoleConnect(b *browser) {
	b.create("volume", "connect-disk")
	b.open("#medium/connect-disk")
	b.seeIn(".cmd", "nbd://"+b.s.nbd+"/connect-disk", "nbd+unix:///connect-disk", "atoll volume attach connect-disk")
	b.click("Copy")
	b.until(`getSelection().toString() === 'atoll volume attach connect-disk'`)

	b.create("fs", "connect files")
	b.open("#medium/connect%20files")
	b.seeIn(".cmd", "atoll mount 'connect files'", b.origin()+"/fs/connect%20files:/", b.origin()+"/fs/connect%20files/")
	b.look("filesystem")

	b.s.atoll("s3", "bucket", "create", "connect-bucket")
	b.open("#medium/connect-bucket")
	b.seeIn(".cmd", "atoll s3 key create --bucket connect-bucket -q", "--endpoint-url http://"+b.s.s3Addr()+" s3 ls s3://connect-bucket")
	b.look("bucket")

	b.create("db", "connect-db")
	b.open("#medium/connect-db")
	host, port, _ := strings.Cut(b.s.redisAddr(), ":")
	b.seeIn(".cmd", fmt.Sprintf("redis-cli -h %s -p %s", host, port), "SELECT connect-db")
	b.look("database")
}
