package cluster

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
)

// grantAndWithdraw lets a new user see a medium for a moment. No server may show it afterwards.
func grantAndWithdraw(w *world, m *medium) error {
	at := pick(w, w.gateways()...)
	if !at.serves() {
		return errSkipped
	}
	login := api.Credential{User: fmt.Sprint("guest", w.nextID()), Password: "password"}
	guest, err := api.NewClient("unix:"+at.process.server.Socket(), login, nil)
	w.must("connect to the API", err)
	defer guest.Close()
	guest.DialThrough(at.net)
	look := func() error { return errorOf(ask(w, guest.Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name})) }
	grant := func(access string) error {
		return errorOf(call(w, w.api().Names.SetGrant, &atollv1.SetGrantRequest{Path: m.name, User: login.User, Access: access}))
	}

	if _, err := call(w, w.api().Users.CreateUser, &atollv1.CreateUserRequest{Name: login.User, Password: login.Password}); err != nil {
		return err
	}
	if err := grant("read"); err != nil {
		return err
	}
	whileGranted := look()
	if err := grant("none"); err != nil {
		return err
	}
	if look() == nil {
		w.failf("%s sees %s at %v after the grant was withdrawn", login.User, m.name, at)
	}
	return whileGranted
}
