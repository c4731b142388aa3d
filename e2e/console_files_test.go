package e2e_test

import (
	"net/url"
	"os"
	"path/filepath"
)

// localFile writes a file for an upload, and returns its path.
func (b *browser) localFile(dir, name, content string) string {
	b.t.Helper()
	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		b.t.Fatal(err)
	}
	return path
}

func consoleFiles(b *browser) {
	name, local := b.user()+"-files", tempDir(b.t)
	b.open("#fs")
	b.click("New file system…")
	b.fill("Name", name)
	b.submit("Create")
	b.seeIn("h1", name)
	b.click("Files")
	b.see("This directory is empty")
	b.click("New directory…")
	b.fill("Name", " ")
	b.click("Create")
	b.until(`document.querySelector('dialog input').validity.valueMissing`)
	b.fill("Name", "2024 ") // Nobody would see that space.
	b.submit("Create")
	b.click("2024/")
	b.step("loaded", "#files/"+name+":/2024")
	dir := name + ":/2024/"

	b.chooseFiles(b.localFile(local, "a.txt", "first"))
	b.see("Uploaded 1 file.")
	b.seeIn("table", "a.txt 5 B")

	// An upload asks before it replaces a file.
	a := b.localFile(local, "a.txt", "second")
	b.chooseFiles(a)
	b.seeIn("dialog", "Replace a.txt?", "5 B here, 6 B new")
	b.submit("Cancel")
	b.wantFile(dir+"a.txt", "first")
	b.chooseFiles(a, b.localFile(local, "b.txt", "new"))
	b.seeIn("dialog", "Keep them")
	b.look("replace")
	b.submit("Upload")
	b.seeIn("table", "b.txt")
	b.wantFile(dir+"a.txt", "first")
	b.chooseFiles(a)
	b.seeIn("dialog", "Replace a.txt?")
	b.putFile(dir+"a.txt", "written meanwhile")
	b.submit("Replace")
	b.see("Uploaded 0 of 1 file", "It was not replaced")
	b.click("Close")
	b.wantFile(dir+"a.txt", "written meanwhile")
	b.chooseFiles(a)
	b.submit("Replace")
	b.seeIn("table", "a.txt 6 B")
	b.wantFile(dir+"a.txt", "second")

	// A request that is held back shows its progress, and can be cancelled.
	b.send("Fetch.enable", params{"patterns": []params{{"urlPattern": "*slow.txt?parents"}}}, nil)
	b.chooseFiles(b.localFile(local, "slow.txt", "never"))
	b.seeIn(".upload", "Uploading slow.txt", "of 5 B, file 1 of 1")
	b.look("upload")
	b.eval("forgetMessages()", nil)
	b.click("Cancel")
	b.see("Uploaded 0 of 1 file")
	b.send("Fetch.disable", nil, nil)

	b.localFile(local, "trip/day 1/c.txt", "dropped")
	for _, event := range []string{"dragEnter", "dragOver", "drop"} {
		b.send("Input.dispatchDragEvent", params{"type": event, "x": 600, "y": 150,
			"data": params{"items": []params{}, "files": []string{filepath.Join(local, "trip")}, "dragOperationsMask": 1}}, nil)
	}
	b.seeIn("table", "trip/")
	b.wantFile(dir+"trip/day%201/c.txt", "dropped")

	b.click("Actions for b.txt", "Rename…")
	b.fill("New name", "a.txt")
	b.click("Rename")
	b.seeIn("dialog .error", "exist")
	b.fill("New name", "c.txt")
	b.submit("Rename")
	b.wantFile(dir+"c.txt", "new")
	b.seeIn("table", "c.txt")
	b.look("files")

	downloads := tempDir(b.t)
	b.send("Page.setDownloadBehavior", params{"behavior": "allow", "downloadPath": downloads}, nil)
	b.clickNear("c.txt", "Download")
	eventually(b.t, "the file is downloaded", func() bool {
		content, _ := os.ReadFile(filepath.Join(downloads, "c.txt"))
		return string(content) == "new"
	})

	b.click("Select a.txt", "Select c.txt", "Delete…")
	b.submit("Delete")
	b.seeNo("a.txt", "c.txt")
	b.click(name, "Actions for 2024", "Delete…")
	b.seeIn("dialog", "with everything in it")
	b.submit("Delete")
	b.see("This directory is empty")
}

func consoleFileHistory(b *browser) {
	name := b.user() + "-history"
	b.create("fs", name)
	b.putFile(name+":/docs/notes.txt", "milk\neggs\nflour\n")
	b.putFile(name+":/docs/lost.txt", "precious")
	b.call("VersionService/CreateVersion", params{"media": []string{name}, "name": "monday"}, nil)
	b.putFile(name+":/docs/notes.txt", "milk\nbutter\nflour\n")
	b.putFile(name+":/docs/later/new.txt", "new")

	b.open("#medium/" + name)
	b.click("Actions for "+name+"@monday", "Browse files", "docs/")
	b.seeIn("table", "lost.txt")
	b.seeNo("later/", "Upload")
	b.look("files-of-version")
	b.fill("Version", "")
	b.see("later/")
	b.click("Actions for lost.txt", "Delete…")
	b.submit("Delete")
	b.click("later/")
	b.see("new.txt")
	b.fill("Version", "monday")
	b.see("There is no directory")
	b.open("#files/" + name + "@last:/docs")
	b.clickNear("lost.txt", "Restore…")
	b.call("VersionService/CreateVersion", params{"media": []string{name}}, nil) // "last" moves on; the page does not.
	b.submit("Restore")
	b.wantFile(name+":/docs/lost.txt", "precious")
	b.wantFile(name+":/docs/notes.txt", "milk\nbutter\nflour\n") // Only that one file is restored.

	b.open("#medium/" + name)
	b.click("Actions for "+name+"@monday", "Changes since")
	b.seeIn("table", "added docs/later/new.txt", "modified docs/notes.txt")
	b.look("changes")
	b.clickNear("notes.txt", "Compare")
	b.seeIn("dialog", "milk - eggs + butter flour")
	b.look("compare")
	b.submit("Close")
	b.clickNear("notes.txt", "Restore…")
	b.look("restore-file")
	b.submit("Restore")
	b.seeNo("notes.txt", "lost.txt") // A restored file is no change.
	b.wantFile(name+":/docs/notes.txt", "milk\neggs\nflour\n")
	b.wantFile(name+"@4:/docs/notes.txt", "milk\nbutter\nflour\n") // Each restore has saved a version first.
	b.wantFile(name+"@last:/docs/lost.txt", "")
	b.see("The state before is saved as " + name + "@4")
	b.fill("Compare", "")
	b.see("Upload…")

	b.open("#files/" + name + "@monday:/docs")
	b.click("Select notes.txt", "Select lost.txt", "Restore…")
	b.submit("Restore")
	b.see("Restored 2 items", "The state before is saved as "+name+"@5")
	b.putFile(name+":/docs/lost.txt", "unwanted")
	b.clickNear("lost.txt", "Restore…")
	b.click("Discard the replaced files: save no version")
	b.submit("Restore")
	b.see("--discard")
	b.wantFile(name+":/docs/lost.txt", "precious")
	b.wantFile(name+"@6:/docs/lost.txt", "") // Two items have shared one version, and the last restore has saved none.

	// A refused restore leaves no version behind.
	b.s.atoll("fs", "rm", name+":/docs/lost.txt")
	b.putFile(name+":/docs/lost.txt/inner", "in the way")
	versions := b.s.versionNumbers(name)
	b.expectRefusals(true)
	b.clickNear("lost.txt", "Restore…")
	b.click("Restore")
	b.seeIn("dialog", "is a directory now")
	b.click("Cancel")
	eventually(b.t, "the saved version is deleted", func() bool { return b.s.versionNumbers(name) == versions })
	b.expectRefusals(false)
}

// Names are shown as text, and lead to what they name.
func consoleOddNames(b *browser) {
	const markup = `<img src=x onerror="throw 1">`
	for _, name := range []string{"x:y", "odd:/" + markup + " 100% #?&中文"} {
		b.create("fs", name)
		b.putFile(url.PathEscape(name)+":/caf%E9/Gr%FC%DFe.txt", "Latin-1")
		b.open("#fs")
		b.clickNear(name, "Files")
		b.click(`caf\xE9/`)
		b.seeIn("table", `Gr\xFC\xDFe.txt`)
		var content string
		if b.eval(`fetch(document.querySelector('td.name a').href).then(r => r.text())`, &content); content != "Latin-1" {
			b.t.Errorf("the link to a file of %s leads to %q", name, content)
		}
		b.click(`Actions for Gr\xFC\xDFe.txt`, "Rename…")
		b.fill("New name", `Gr\xFC\xDFe.md`)
		b.submit("Rename")
		b.wantFile(url.PathEscape(name)+":/caf%E9/Gr%FC%DFe.md", "Latin-1")
		b.click(`Actions for Gr\xFC\xDFe.md`, "Rename…")
		b.fill("New name", markup+" a:b?c#d%.txt")
		b.submit("Rename")
		b.seeIn("table", markup+" a:b?c#d%.txt")
		b.click("Details of " + name)
		b.seeIn("#page", "Redundancy", name)
	}
	b.look("odd-name")

	// The links that earlier releases made keep working.
	b.putFile("x:y:/%C3%9Cn%C3%AFted%20&%20co/two%0Alines", "hello")
	b.load("#files/x%3Ay%3A%2F%C3%9Cn%C3%AFted%20%26%20co")
	b.seeIn("#page", "Ünïted & co", `two\x0Alines 5 B`)
}
