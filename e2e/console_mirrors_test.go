package e2e_test

// consoleMirrors switches a mirror over and back, and then ends a split brain.
func consoleMirrors(b *browser) {
	east := startServer(b.t, "--replicas", "1")
	east.create("mirrored-disk", "1M")
	b.s.addRemote(east)
	east.addRemote(b.s)
	defer b.s.atoll("remote", "rm", "east", "--force")
	b.s.atoll("mirror", "create", "shop", "east", "mirrored-disk", "--interval", "1h")
	defer b.s.atoll("mirror", "rm", "shop")
	b.open("#mirrors")
	b.click("Sync now")
	b.see("shop is up to date", "Follower", "mirrored-disk")

	b.open("#medium/mirrored-disk")
	b.see("read-only, because it follows another cluster", "atoll volume attach mirrored-disk --read-only")
	b.seeNo("Snapshot…")
	b.until(`!document.querySelector('[aria-label="Edit size"]')`)
	b.look("mirrors-follower")
	b.click("Actions for mirrored-disk")
	b.step("see", ".menu", []string{"Move to trash"}, false)
	b.open("#mirrors")

	east.atoll("mirror", "demote", "shop")
	b.click("Promote…")
	b.look("mirrors-promote")
	b.submit("Promote")
	b.see("Source (writable)")
	b.click("Demote…")
	b.submit("Demote")
	b.see("no-source", "read-only in both clusters")
	east.atoll("mirror", "promote", "shop")

	b.click("Promote…")
	b.until(`document.querySelector('dialog [name=force]')`)
	b.eval(`document.querySelector('dialog [name=force]').click()`, nil)
	b.submit("Promote")
	b.s.writeVolume("mirrored-disk", 0, []byte("only here"))
	b.see("split-brain")
	b.look("mirrors-split-brain")
	b.click("Demote…")
	b.submit("Demote")
	b.click("Resync…")
	b.submit("Resync")
	b.see("versions diverged-", "Sync now")
	b.s.atoll("mirror", "sync", "shop") // The resync goes on in the background.
	b.s.sameVolume(east, "mirrored-disk")
}
