package client

import "github.com/atollstore/atoll/internal/api"

// sharedClient is the client of all calls within OneConnection, once one has dialed.
type sharedClient struct{ client *api.Client }

// OneConnection runs fn, whose uses of Call and Work share one client. A command that makes several
// must do so, because a token or password file may be a pipe, which can be read only once. They
// must not run concurrently.
func (a *App) OneConnection(fn func() error) error {
	shared := &sharedClient{}
	a.shared = shared
	defer func() {
		a.shared = nil
		if shared.client != nil {
			shared.client.Close()
		}
	}()
	return fn()
}

// connect returns a client, and the function to call when done with it.
func (a *App) connect() (c *api.Client, done func(), err error) {
	if a.shared == nil {
		c, err = a.Dial()
		return c, func() { c.Close() }, err
	}
	if a.shared.client == nil {
		a.shared.client, err = a.Dial()
	}
	return a.shared.client, func() {}, err
}
