package e2e_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// An administrator backs a cluster up in the console, and recovers it in the console of another.
// Each step needs what the earlier ones have left.
func TestConsoleBackups(t *testing.T) {
	tiertest.Extended(t)
	need(t, chromium)
	s, store := startServer(t), filepath.Join(tempDir(t), "store")
	s.addUser(plainUser, plainPassword)
	newBrowser(t, s).run("drill", func(b *browser) {
		data := markedData(1, 8<<20)
		s.create("disk", "8M")
		s.writeVolume("disk", 0, data)
		b.create("db", "todo")
		b.create("fs", "<i>photos")
		b.putFile("%3Ci%3Ephotos:/trip/note.txt", "hello")

		consoleAddStore(b, store)
		consoleRules(b)
		consoleBrowseCopies(b)
		consoleRestoreCopy(b)
		flipStored(b.t, store, data[1<<20:][:32])
		consoleDamagedCopy(b)
		consoleRestoreAll(b, store)
		consoleAddEncryptedStore(b)
	})
}

func consoleAddStore(b *browser, store string) {
	const existing = "Fail if there is no store at the address"
	b.open("#remotes")
	b.click("Add remote…")
	b.fill("Name", "vault")
	b.fill("Address", store)
	b.click("Add")
	b.seeIn("dialog", "needs a key file")
	b.look("backups-add")
	b.click("More options", "Use no key: whoever can read the store can read the data", existing, "Add")
	b.seeIn("dialog .error", "store")
	b.click(existing)
	b.fill("Rate limit", "50M")
	b.submit("Add")
	b.see("Created a new, empty store", "--unencrypted --rate 50M", "50 MiB/s", "covers 3 media")
}

func consoleRules(b *browser) {
	copied := func(name string, version int) {
		eventually(b.t, "a copy of "+name, func() bool { return b.s.copyState("vault", name).Version >= version })
	}
	b.click("Select todo", "Protect…")
	b.fill("Name", "archive")
	b.fill("Copies to keep", "often")
	b.click("Save")
	b.seeIn("dialog .error", "often")
	b.fill("Copies to keep", "yearly=3")
	b.look("backups-rule")
	b.submit("Save")
	b.see("Copies todo to vault; keeps 3 yearly", "covers 2 media", "<i>photos")
	copied("todo", 1)
	b.look("backups-remotes")
	b.click("Actions for rule archive", "Run now")
	copied("todo", 2)

	b.click("New rule…")
	b.fill("Name", "archive")
	b.click("Save")
	b.see("exists already")
	b.click("Cancel", "Actions for rule archive", "Pause")
	b.see("paused", "covers 3 media")
	b.click("Actions for rule archive", "Resume")
	b.see("covers 2 media")
	copied("todo", 3)
	b.click("Actions for rule archive", "Edit…")
	b.fill("Media and directories", "disk, todo")
	b.click("Save")
	b.seeIn("dialog .error", "Nothing is called “disk, todo”")
	b.fill("Media and directories", "")
	b.submit("Save")
	b.seeNo("Unprotected media")
	copied("todo", 4)
	copied("disk", 1)
	copied("<i>photos", 1)
	b.click("Actions for rule archive", "Pause") // An active rule would replace the copy that is damaged below.
	b.see("covers 3 media")
}

func consoleBrowseCopies(b *browser) {
	b.putFile("%3Ci%3Ephotos:/trip/note.txt", "changed")
	b.click("Copies", "<i>photos@1", "trip/")
	b.see("<i>photos@1 / trip", "note.txt")
	b.seeNo("Upload…", "Restore…")
	var file string
	b.eval(`document.querySelector('a[download]').getAttribute('href').slice('/fs/'.length)`, &file)
	b.wantFile(file, "hello")
	b.look("backups-files")
	b.click("Copies at vault", "todo@4")
	b.see("Keys of todo@4", "This database has no keys.")
	b.look("backups-keys")
	b.click("Copies at vault")
}

func consoleRestoreCopy(b *browser) {
	b.click("Verify all…")
	b.submit("Verify")
	b.see("copies intact")
	b.click("Actions for disk@1", "Restore…", "Restore")
	b.seeIn("dialog .error", "exists")
	b.fill("Restore as", "slow")
	b.fill("Rate limit", "64K")
	b.look("backups-restore")
	b.submit("Restore")
	b.see("running", "of 8 MiB")
	b.look("backups-progress")
	b.clickNear("slow", "Stop…")
	b.submit("Stop task")
	b.see("slow from vault canceled")
	b.click("Actions for disk@1", "Restore…")
	b.fill("Restore as", "<b>again")
	b.submit("Restore")
	b.seeIn("td a", "<b>again")
	wantSameVolume(b.s, "<b>again", b.s, "disk")
}

func consoleDamagedCopy(b *browser) {
	b.click("Actions for disk@1", "Verify…", "Also download and check all data")
	b.submit("Verify")
	b.seeIn(".pill", "failed", "damaged")
	b.click("Actions for disk@1", "Restore…", "Allow holes: damaged data read as zeros")
	b.fill("Restore as", "rest")
	b.submit("Restore")
	b.see("1 with holes", "at offset 1048576")
	b.look("backups-damage")
	b.open("#remotes")
	b.seeIn(".pill", "damaged")
}

func consoleRestoreAll(b *browser, store string) {
	b.visit(startServer(b.t))
	b.logInAsRoot()
	b.s.atoll("remote", "add", "vault", store, "--unencrypted")
	b.open("#remote/vault")
	b.click("Restore everything…")
	b.fill("As of", "2200-01-01T00:00")
	b.click("Restore")
	b.seeIn("dialog .error", "in the future")
	b.fill("As of", "")
	b.look("backups-all")
	b.submit("Restore")
	b.seeIn("dialog", "Restoring 2 media", "is incomplete", "disk", plainUser, "archive")
	b.look("backups-report")
	b.click("Close")
	b.seeIn("td a[href^='#medium']", "<i>photos", "todo")
	b.wantFile("%3Ci%3Ephotos:/trip/note.txt", "hello")

	must(b.t, os.Rename(store, store+"-gone"))
	b.click("Refresh")
	b.seeIn("p.error", "store")
	b.open("#remotes")
	b.click("Actions for rule archive", "Remove…")
	b.submit("Remove")
	b.see("There are no rules")
	b.click("Actions for remote vault", "Remove…", "Force: also end the rules, schedules and tasks that use it")
	b.submit("Remove")
	b.seeNo("vault")
}

func consoleAddEncryptedStore(b *browser) {
	dir := tempDir(b.t)
	key := filepath.Join(dir, "key")
	b.s.atoll("remote", "keygen", key)
	b.click("Add remote…")
	b.fill("Name", "safe")
	b.fill("Address", filepath.Join(dir, "store"))
	b.fill("Key file", key)
	b.submit("Add")
	b.seeIn(".facts", key)
}
