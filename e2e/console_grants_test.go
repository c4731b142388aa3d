package e2e_test

// An owner shares a medium and a directory with a user, who is offered only what a grant allows.
func consoleGrants(b *browser) {
	const grantee = "<i>erik"
	b.s.addUser(grantee, plainPassword)
	b.create("fs", "team/plans")
	b.putFile("team/plans:/roadmap", "text")
	b.open("#medium/team/plans")
	b.click("Share…")
	b.fill("User", grantee)
	b.look("grants-dialog")
	b.submit("Grant")
	b.open("#grants")
	b.click("New grant…")
	b.fill("Medium or directory", "team/")
	b.fill("User", grantee)
	b.submit("Grant")
	b.click("Actions for grant of "+grantee+" for team/plans", "Change access…")
	b.fill("Access", "write")
	b.submit("Save")
	b.seeIn("table", "team directory", grantee, "write")
	b.look("grants")
	b.click("Actions for grant of "+grantee+" for team/plans", "Withdraw…")
	b.submit("Withdraw")
	b.seeIn(".pager", "1 grant")

	b.logIn(grantee, plainPassword)
	b.open("#fs")
	b.seeIn("table", "team/plans", "read, from "+plainUser)
	b.open("#medium/team/plans")
	b.see("team directory")
	b.seeNo("Share…", "Snapshot…", "Edit")
	b.look("grants-grantee")
	b.click("Files")
	b.see("roadmap")
}

// No page of a viewer makes a call that is refused.
func consoleViewer(b *browser) {
	b.call("UserService/CreateUser", params{"name": "vera", "password": plainPassword, "viewer": true}, nil)
	b.logIn("vera", plainPassword)
	b.step("see", "#side", []string{"Volumes", "Users", "Settings"}, false)
	b.open("#")
	b.see("Health", "create user")
	b.look("viewer")
	b.open("#nodes")
	b.see("Node 1")
	b.seeNo("Add a machine…")
	b.open("#events")
	b.seeIn("table", "create user")
	lookAtAllPages(b, "viewer")
	b.wantControls("#page", "Change password…")
	b.open("#nodes")
	b.wantControls("#page")
	b.open("#fs")
	b.see("A viewer sees only")
}
