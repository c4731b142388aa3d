package client

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/textfile"
)

// dialFunc returns a client that authenticates with a credential.
type dialFunc func(api.Credential) (*api.Client, error)

// passwordCache is what is known about --password-file.
type passwordCache struct {
	pipe     *textfile.Password // pipe caches the contents of a pipe, which can be read only once.
	accepted string             // accepted is the last password that the server accepted.
}

// passwordFromFile reads --password-file on every call, so that a mount follows a change. If the file can be read in
// several ways, the server decides.
func (a *App) passwordFromFile(dial dialFunc) (string, error) {
	file := a.passwords.pipe
	if file == nil {
		read, err := textfile.ReadPassword(a.passwordFile)
		if err != nil {
			return "", fmt.Errorf("read password: %v: %w", err, atoll.ErrInvalid)
		}
		file = &read
		if info, err := os.Stat(a.passwordFile); err == nil && !info.Mode().IsRegular() {
			a.passwords.pipe = file
		}
	}
	likeliest, certain := file.Plain()
	if certain {
		return likeliest, nil
	}
	if accepted := a.passwords.accepted; accepted != "" && file.Has(accepted) {
		return accepted, nil
	}
	accepted, err := file.Try(func(reading string) error { return a.tryPassword(dial, reading) })
	if errors.Is(err, atoll.ErrUnreachable) { // the caller may want to wait for the server
		return likeliest, nil
	}
	if err != nil {
		return "", err
	}
	a.passwords.accepted = accepted
	return accepted, nil
}

func (a *App) tryPassword(dial dialFunc, password string) error {
	c, err := dial(api.Credential{User: a.user, Password: password})
	if err != nil {
		return err
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(context.Background(), a.Timeout)
	defer cancel()
	_, err = c.Cluster.ListNodes(ctx, &atollv1.ListNodesRequest{})
	return err
}
