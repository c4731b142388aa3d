package e2e_test

import "strings"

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
	b.until(`location.hash === ''`) // the history does not keep the code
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
