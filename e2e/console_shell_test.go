package e2e_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

func consoleEmpty(b *browser) {
	lookAtAllPages(b, "empty")
}

func consoleLogin(b *browser) {
	b.expectRefusals(true)
	b.logOut()
	b.look("login")
	b.fill("User", plainUser)
	b.fill("Password", "wrong")
	b.press("Enter")
	b.seeIn("#login .error", "password")

	_, code, _ := strings.Cut(strings.TrimSpace(b.s.atoll("console")), "#")
	b.load("#" + code)
	b.seeIn("#side", "root")
	b.until(`location.hash === ''`) // The history does not keep the code.
	b.logOut()
	b.load("#" + code)
	b.seeIn("#login", "already used")

	// A link leads to its page after the login.
	b.load("#db")
	b.logIn(plainUser, plainPassword)
	b.seeIn("h1", "Databases")

	b.eval(`fetch('/console/logout', {method: 'POST', headers: {Authorization: 'Bearer ' + JSON.parse(localStorage.atoll).token}})`, nil)
	b.open("#fs")
	b.seeIn("#login", "Your session has ended")
}

func consoleKeyboard(b *browser) {
	b.create("volume", "keyboard-disk")
	b.open("#trash")
	b.press("g", "v")
	b.step("loaded", "#volumes")
	b.press("/", "k", "e", "y", "b")
	b.seeIn(".pager", "1 volume")

	// The keyboard leads from the filter, past the table's head, to the row's menu and its dialog.
	for range 20 {
		var label string
		if b.eval(`document.activeElement.ariaLabel ?? ''`, &label); label == "Actions for keyboard-disk" {
			break
		}
		b.press("Tab")
	}
	b.press("Enter", "ArrowDown", "ArrowDown", "Enter")
	b.seeIn("dialog", "Snapshot keyboard-disk")
	b.eval(`{ // A refresh redraws the row in the same way.
		const opener = document.querySelector('[aria-label="Actions for keyboard-disk"]')
		opener.replaceWith(opener.cloneNode(true))
	}`, nil)
	b.press("g", "t", "Enter") // Shortcuts are off while the user types.
	b.see("Created keyboard-disk@gt.")
	b.until(`document.activeElement.ariaLabel === 'Actions for keyboard-disk'`)

	b.press("?")
	b.seeIn("dialog", "Keyboard shortcuts", "Volumes")
	b.press("Escape")
	b.until(`!document.querySelector('dialog')`)

	const background = `getComputedStyle(document.body).backgroundColor`
	var light string
	b.fill("Theme", "light")
	b.eval(background, &light)
	b.fill("Theme", "dark")
	b.load("#trash")
	b.until(background + " !== " + js(light))
	b.fill("Theme", "system")

	b.resize(phoneWidth)
	b.until(`document.querySelector('#side').offsetHeight < 60`)
	b.click("Menu")
	b.saveScreenshots("menu-390")
	b.click("Databases")
	b.seeIn("h1", "Databases")
	b.until(`document.querySelector('#side').offsetHeight < 60`)

	b.open("#medium/nothing")
	b.see("cannot be shown", "does not exist")
	b.look("missing")
	b.open("#no-such-page")
	b.see("no such page")
}

func consoleUsers(b *browser) {
	b.open("#users")
	b.click("New user…")
	b.fill("Name", "bob")
	b.fill("Password", "one secret")
	b.fill("Password again", "another")
	b.click("Create")
	b.seeIn("dialog", "passwords differ")
	b.fill("Password again", "one secret")
	b.submit("Create")

	b.call("UserService/CreateUser", params{"name": "dora", "directory": "teams-dora"}, nil)
	b.open("#account")
	b.open("#users")
	b.seeIn("table", "Directory", "teams-dora")

	b.click("Actions for bob", "Set quota…")
	b.fill("Quota", "2 GiB")
	b.submit("Save")
	b.seeIn("table", "0 B of 2 GiB")
	b.click("Actions for bob", "Change role…")
	b.submit("Change role")
	b.seeIn("table", "bob administrator")
	b.look("users")
	b.click("Actions for bob", "Change role…")
	b.submit("Change role")
	b.seeNo("bob administrator")

	changePassword := func(password string) {
		b.fill("Password", password)
		b.fill("Password again", password)
		b.submit("Save")
	}
	b.click("Actions for bob", "Change password…")
	changePassword("second secret")
	b.logIn("bob", "second secret")
	b.seeIn("#page", "Your account", "0 B of 2 GiB")
	b.click("Change password…")
	changePassword("third secret")
	b.logIn("bob", "third secret")

	b.logInAsRoot()
	b.open("#users")
	b.click("Actions for bob", "Remove…")
	b.submit("Remove")
	b.seeNo("bob")
}

// A plain user is offered nothing that the server would refuse.
func consoleRights(b *browser) {
	b.create("volume", "rights-of-root")
	b.create("volume", "rights-removed")
	b.call("TrashService/MoveToTrash", params{"name": "rights-removed"}, nil)
	b.logIn(plainUser, plainPassword)
	b.create("volume", "rights-of-alice")

	lookAtAllPages(b, "user")
	b.step("see", "#side", []string{"Events", "Users", "Settings"}, false)
	b.open("#settings")
	b.see("Only administrators")
	b.open("#volumes")
	b.see("rights-of-alice")
	b.seeNo("rights-of-root", "Owner")
	b.open("#trash")
	b.seeNo("rights-removed")
	b.open("#medium/rights-of-alice")
	b.until(`!document.querySelector('[aria-label="Edit quota"], [aria-label="Edit limits"]')`)
	b.seeIn(".cmd", "--user alice")
	b.click("Actions for rights-of-alice")
	b.step("see", ".menu", []string{"Change owner"}, false)

	b.expectRefusals(true)
	b.open("#medium/rights-of-root")
	b.see("cannot be shown")
}

func consoleEvents(b *browser) {
	b.open("#events")
	b.create("volume", "events-disk")
	b.seeIn("table", "events-disk") // The event appears without a reload.
	b.fill("Filter", "EVENTS-disk create")
	b.seeIn(".pager", "1 event")
	b.seeIn("tbody", "root")

	downloads := tempDir(b.t)
	b.send("Page.setDownloadBehavior", params{"behavior": "allow", "downloadPath": downloads}, nil)
	b.click("Export")
	eventually(b.t, "the events are exported", func() bool {
		text, _ := os.ReadFile(filepath.Join(downloads, "atoll-events.jsonl"))
		return strings.Count(string(text), "\n") == 1 && strings.Contains(string(text), `"events-disk"`)
	})

	// While the server does not answer, the page stays and says that it is out of date.
	b.send("Network.setBlockedURLs", params{"urls": []string{"*/ListEvents"}}, nil)
	b.seeIn("#banners", "out of date", "does not answer")
	b.send("Network.setBlockedURLs", params{"urls": []string{}}, nil)
	b.step("see", "#banners", []string{"out of date"}, false)
	b.seeIn("table", "events-disk")

	b.fill("Level", "error")
	b.seeNo("events-disk")

	b.open("#settings")
	b.click("Check again")
	b.seeIn(".findings", "cluster is")
	b.fill("Filter", "data")
	b.seeIn("table", b.s.data)
}

// The pure functions with many cases are checked directly.
func consoleAlgorithms(b *browser) {
	const diff = `m.diffLines([...%q], [...%q]).map(line => line.mark.trim() + line.text).join(' ')`
	const lanes = `m.layOut(%q.split(' ').map(([id, parent]) => ({id, parent}))).rows.map(r => r.lane + '>' + (r.parentLane ?? '')).join(' ')`
	const fold = `m.foldDense(Array.from({length: %d}, (_, i) => ({number: i + 1, parent: i, time: new Date(i * %d * 60000).toISOString(), properties: {schedule: 'every'}})).reverse(),
		v => v.number === %d).map(v => v.folded ? v.number + '+' + v.folded : v.number).join(' ')`
	const address = `Object.values(m.parseAddress(%q)).join('|')`
	for _, test := range []struct{ module, expression, want string }{
		{"files/compare", fmt.Sprintf(diff, "abcde", "axcye"), "a -b +x c -d +y e"},
		{"files/compare", fmt.Sprintf(diff, "aa", "aaa"), "a a +a"},
		{"files/compare", fmt.Sprintf(diff, "abc", "bca"), "-a b c +a"},
		{"files/compare", fmt.Sprintf(diff, "ab", ""), "-a -b"},
		{"medium/graph", fmt.Sprintf(lanes, "c2 21 1"), "0>0 0>0 0>"},
		{"medium/graph", fmt.Sprintf(lanes, "c1 32 21 1"), "0>0 1>1 1>0 0>"},        // Version 1 was restored.
		{"medium/graph", fmt.Sprintf(lanes, "c1 x1 y1 z1 1"), "0>0 1>0 1>0 1>0 0>"}, // Clones share a lane.
		{"files/paths", fmt.Sprintf(address, "a%2Fb%403%3A%2Fc%2Fd%20e"), "a/b@3|c/d%20e"},
		{"files/paths", fmt.Sprintf(address, "a/b:/c//../100%"), "a/b|c/100%25"},
		{"files/paths", fmt.Sprintf(address, "a%3A%2Fb:/c"), "a:/b|c"},
		{"files/paths", fmt.Sprintf(address, `a:/x\..\y`), "a|x%5C..%5Cy"},
		{"files/paths", `m.showPath('a%5CxE9%5Cb')`, `a\x5CxE9\b`},
		{"files/paths", fmt.Sprintf(address, "photos"), "photos|"},
		{"medium/fold", fmt.Sprintf(fold, 32, 1, 0), "32 31+30 1"},
		{"medium/fold", fmt.Sprintf(fold, 33, 1, 2), "33 32+29 3 2 1"}, // A clone grows from version 2.
		{"medium/fold", fmt.Sprintf(fold, 3, 1, 0), "3 2 1"},
		{"medium/fold", fmt.Sprintf(fold, 32, 60, 0) + ".includes('+').toString()", "false"},
		{"files/paths", `m.showPath('%C3%A9%E9%0A%E2%80%AE%E4%B8%AD')`, `é\xE9\x0A\xE2\x80\xAE中`},
		{"../lib/format", `m.atoll('volume create', ['-rf', '1G'], '--user', 'ann')`, "atoll volume create --user ann -- -rf 1G"},
		{"../lib/format", `m.atoll('rm', ['a b'], '--now')`, "atoll rm 'a b' --now"},
		{"../lib/buckets", `['a.b-c', '1.2.3.256', 'ab', 'Abc', 'a/bc', 'a..b', 'ab-', 'a--at', '1.2.3.4'].filter(m.isBucketName).join(' ')`, "a.b-c 1.2.3.256"},
		{"../lib/buckets", `['abc', 'dir/abc', 'a--at--b'].filter(name => m.isBucket({name, properties: {'atoll.bucket': 'true'}})).join(' ')`, "abc"},
		{"medium/connect", `m.databaseSnippets({name: 'a b'}, '[::]:7001').at(-1).slice(1).join('; ')`,
			`redis-cli -h 127.0.0.1 -p 7001 --tls --cacert ca.pem --user root --askpass; SELECT "a b"`},
	} {
		var got string
		b.eval(fmt.Sprintf(`import('/web/pages/%s.js').then(m => %s)`, test.module, test.expression), &got)
		if got != test.want {
			b.t.Errorf("%s = %q, want %q", test.expression, got, test.want)
		}
	}
}
