package resp

import (
	"context"
	"errors"

	"github.com/atollstore/atoll/internal/base/atoll"
)

const (
	// defaultUser is the name of a client that gives none.
	defaultUser  = "default"
	msgWrongPass = "WRONGPASS invalid username-password pair or user is disabled."
)

// admitted is what Options.Admit has returned for a client.
type admitted struct {
	ctx      context.Context
	distrust error
}

// loginOptional reports whether the client may be Options.Trusted without a password.
func (c *conn) loginOptional() bool {
	return c.l.s.o.LoginOptional && (c.from == nil || c.from.distrust == nil)
}

// whyLogin returns an addition to the refusal of a client that must log in although others need not.
func (c *conn) whyLogin() string {
	if !c.l.s.o.LoginOptional || c.loginOptional() {
		return ""
	}
	return " (" + oneLine(c.from.distrust.Error()) + ")"
}

// logout resets the client to the identity that it has without a password.
func (c *conn) logout() {
	c.stopWatchingLogin()
	c.user, c.known, c.admin, c.userStats = defaultUser, false, false, nil
	if c.loginOptional() {
		c.user, c.known, c.admin = c.l.s.o.Trusted, true, true
	}
}

// trusted reports whether the client is the administrator that needs no password, Options.Trusted.
func (c *conn) trusted() bool {
	return c.loginOptional() && c.known && c.user == c.l.s.o.Trusted
}

// mayChangeUser reports whether an AUTH or HELLO with these arguments can make the client another user.
func (c *conn) mayChangeUser(a [][]byte) bool {
	changes := !c.trusted()
	for i := 0; i+2 < len(a); i++ {
		changes = changes || is(a[i], "auth") && string(a[i+1]) != defaultUser
	}
	return changes && c.l.s.o.Login != nil
}

// authenticate checks a password outside of the loop and then runs then.
func (c *conn) authenticate(user, password []byte, then func()) {
	o, name, secret := &c.l.s.o, string(user), string(password)
	if c.loginOptional() && name == defaultUser {
		if !c.trusted() && !c.relayed {
			c.become(User{Name: o.Trusted, Admin: true}, true)
		}
		then()
		return
	}
	if o.Login == nil {
		c.fail(msgWrongPass)
		return
	}
	ctx := context.Background()
	if c.from != nil {
		ctx = c.from.ctx
	}
	c.leaveFor(func() func() {
		ctx, cancel := context.WithTimeout(ctx, syncLimit)
		defer cancel()
		defer context.AfterFunc(c.l.s.running, cancel)() // A login may wait for its turn.
		who, err := o.Login(ctx, name, secret)
		return func() {
			switch {
			case err == nil:
				c.become(who, true)
				then()
			case errors.Is(err, atoll.ErrTimeout): // The password may be right.
				c.refuseLogin("TRYAGAIN " + oneLine(err.Error()))
			case name == defaultUser:
				c.refuseLogin(msgWrongPass + c.whyLogin())
			default:
				c.refuseLogin(msgWrongPass)
			}
		}
	})
}

func (c *conn) refuseLogin(msg string) {
	if c.trusted() { // redis-cli goes on after a failed login, and would write as the administrator.
		c.become(User{Name: defaultUser}, false)
	}
	c.fail(msg)
}

// become changes the client's user, and closes the connection when that login ends.
func (c *conn) become(who User, known bool) {
	c.leaveFar()
	if c.user != who.Name {
		c.unsubscribe()
	}
	c.user, c.admin, c.known, c.db, c.userStats = who.Name, who.Admin, known, nil, nil
	c.limits()
	c.stopWatchingLogin()
	if who.Login != nil {
		c.stopLoginWatch = context.AfterFunc(who.Login, func() { c.l.post(c.close) })
	}
}

func (c *conn) stopWatchingLogin() {
	if c.stopLoginWatch != nil {
		c.stopLoginWatch()
		c.stopLoginWatch = nil
	}
}
