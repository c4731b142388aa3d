package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// wantControls waits until the buttons and checkboxes in an element are exactly these, apart from those that copy a text or sort a table.
func (b *browser) wantControls(selector string, labels ...string) {
	b.t.Helper()
	b.step("controls", selector, append([]string{}, labels...))
}

// wantMenu opens the menu of a subject, checks its items, and closes it.
func (b *browser) wantMenu(subject string, items ...string) {
	b.t.Helper()
	b.click("Actions for " + subject)
	b.wantControls(".menu", items...)
	b.press("Escape")
}

// runShownCommand runs the command of the page that contains a text, as the user would in a shell in dir.
func (b *browser) runShownCommand(dir, part string) {
	b.t.Helper()
	b.seeIn(".cmd", part)
	var line string
	b.eval(fmt.Sprintf(`[...document.querySelectorAll('.cmd code')].map(code => code.textContent).find(line => line.includes(%s))`, js(part)), &line)
	if !strings.Contains(line, "--server "+b.origin()+" --user "+b.user()) {
		b.t.Fatalf("%q does not name this server and user", line)
	}
	line = strings.TrimSuffix(strings.TrimPrefix(line, "export $("), ")") // An export would hide the exit code.
	env := environ(dir, "ATOLL_PASSWORD="+plainPassword, "PATH="+filepath.Dir(b.s.program))
	if r := command(b.t, env, "", "/bin/sh", "-c", `cd "$HOME" && `+line); r.code != 0 {
		b.t.Errorf("%s: exit code %d: %s", line, r.code, r.err)
	}
}

// Each role is offered exactly what it may do with a bucket, and the commands that it is shown work.
func consoleRoles(b *browser) {
	owner := b.newBucketClient("press")
	owner.send("PUT", "", "")
	owner.send("PUT", "?policy", `{"Statement": [{"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::press/*"}]}`)
	b.call("S3Service/RevokeAccessKey", params{"id": owner.id}, nil)
	b.putFile("press:/news", "old")
	b.create("volume", "press-disk")
	b.create("db", "press-db")
	media := []string{"press", "press-disk", "press-db"}
	b.call("VersionService/CreateVersion", params{"media": media, "name": "v"}, nil)
	b.putFile("press:/news", "new")
	for user, access := range map[string]string{"reader": "read", "writer": "write"} {
		b.s.addUser(user, plainPassword)
		for _, name := range media {
			b.call("NamespaceService/SetGrant", params{"path": name, "user": user, "access": access}, nil)
		}
	}

	reads := []string{"New access key…", "Actions for press@v"}
	owns := slices.Concat(reads, []string{
		"Snapshot…", "Actions for press", "Edit redundancy", "Edit minimum replicas", "Edit schedule", "Edit S3 bucket", "Restore…",
		"Make public…", "Actions for policy", "New expiry rule…", "Actions for expiry rules", "New CORS rule…", "Actions for CORS rules",
		"Share…", "Actions for grant of reader for press", "Actions for grant of writer for press",
	})
	for _, role := range []struct {
		name, user string
		controls   []string
	}{{"owner", plainUser, owns}, {"administrator", "root", slices.Concat(owns, []string{"Edit quota"})}, {"reader", "reader", reads}, {"writer", "writer", reads}} {
		if role.user == "root" {
			b.logInAsRoot()
		} else if b.user() != role.user {
			b.logIn(role.user, plainPassword)
		}
		writes, grantee := role.name != "reader", role.name == role.user
		ifWrites := func(labels ...string) []string { return map[bool][]string{true: labels}[writes] }

		b.open("#medium/press")
		b.seeIn("h1", "public")
		b.step("see", "h1", []string{"read-only"}, !writes)
		b.wantControls("#page", role.controls...)
		b.look("roles-" + role.name + "-bucket")
		if role.user != "root" {
			dir := tempDir(b.t)
			b.runShownCommand(dir, "s3 key create")
			b.runShownCommand(dir, "atoll cp")
			if text, _ := os.ReadFile(filepath.Join(dir, "news")); !writes && string(text) != "new" {
				b.t.Errorf("the reader's copy has %q", text)
			}
		}

		b.open("#files/press:/")
		b.wantControls("#page", append(ifWrites("New directory…", "Upload…", "Select all", "Select news"), "Actions for news")...)
		b.wantMenu("news", append(ifWrites("Rename…", "Delete…"), "Download")...)
		b.look("roles-" + role.name + "-files")
		b.open("#files/press@v:/")
		b.wantControls("#page", append(ifWrites("Restore…", "Select all", "Select news"), "Actions for news")...)
		b.open("#files/press:/?since=1")
		b.wantControls("#page tbody", append(ifWrites("Restore…"), "Compare")...)
		if !grantee {
			continue
		}

		b.open("#fs")
		b.seeIn("tbody", "press bucket public", "from "+plainUser)
		b.wantControls("#page", "New file system…")
		b.open("#medium/press-disk")
		b.step("see", ".cmd", []string{"--read-only"}, !writes)
		b.wantControls("#page", "Refresh")
		b.look("roles-" + role.name + "-volume")
		b.open("#medium/press-db")
		b.wantMenu("press-db@v", "Browse keys")
		b.open("#medium/press")
		b.click("New access key…", "Create")
		b.seeIn("dialog", "not shown again")
		b.click("Close")
		if !writes {
			lookAtAllPages(b, "reader")
		}
	}

	// A writer's restore saves a version too.
	b.open("#files/press@v:/")
	b.click("Restore…")
	b.submit("Restore")
	b.see("Restored news", "The state before is saved as press@")
	b.wantFile("press:/news", "old")

	// An open page follows a change of rights.
	b.open("#medium/press")
	b.s.atoll("grant", "press", "writer", "read")
	b.seeIn("h1", "read-only")
	b.seeIn(".cmd", "--read-only")
}
