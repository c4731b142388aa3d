package credential

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// These are the keys of the Secret.
const (
	passwordKey = "password"
	caKey       = "ca.crt"
)

const (
	// syncEvery is how long a new CA may take to reach the Secret, and a new password the user.
	syncEvery   = time.Minute
	syncTimeout = time.Minute
	retryPause  = 2 * time.Second
)

// Keeper makes a Secret and a user of a cluster agree.
type Keeper struct {
	Cluster         *api.Client // Cluster is logged in as an administrator.
	Secret          *Secret
	User, Directory string
	Log             *slog.Logger
}

// Run keeps the Secret and the user in agreement until ctx ends. It retries after every error: if its container
// exited, the server beside it would count as not ready.
func (k *Keeper) Run(ctx context.Context) {
	logged := ""
	for {
		pause, outcome := syncEvery, "credential is ready"
		if err := k.sync(ctx); err != nil {
			pause, outcome = retryPause, "credential is not ready; retrying: "+err.Error()
		}
		if outcome != logged && ctx.Err() == nil {
			k.Log.Info(outcome, "user", k.User)
			logged = outcome
		}
		if retry.Sleep(ctx, pause) != nil {
			return
		}
	}
}

func (k *Keeper) sync(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	certs, err := k.Cluster.Members.ListCertificates(ctx, &atollv1.ListCertificatesRequest{})
	if err != nil {
		return err
	}
	var pems []string
	for _, authority := range certs.Authorities {
		pems = append(pems, authority.Certificate)
	}
	secret, err := k.Secret.get(ctx)
	if err == nil && len(secret.Data[passwordKey]) == 0 {
		secret, err = k.Secret.set(ctx, secret, passwordKey, rand.Text())
	}
	if err != nil {
		return err
	}
	if err := k.ensureUser(ctx, string(secret.Data[passwordKey])); err != nil {
		return err
	}
	if ca := strings.Join(pems, ""); ca != string(secret.Data[caKey]) {
		_, err = k.Secret.set(ctx, secret, caKey, ca)
	}
	return err
}

// ensureUser creates the user or gives it the password. It refuses an existing user with different permissions.
func (k *Keeper) ensureUser(ctx context.Context, password string) error {
	users := k.Cluster.Users
	list, err := users.ListUsers(ctx, &atollv1.ListUsersRequest{})
	if err != nil {
		return err
	}
	i := slices.IndexFunc(list.Users, func(u *atollv1.User) bool { return u.Name == k.User })
	if i < 0 {
		// If the user was removed, the driver's volumes still belong to its name.
		_, err := users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: k.User, Password: password, Strict: true, Directory: k.Directory, Adopt: true})
		return err
	}
	if u := list.Users[i]; u.Admin || u.Directory != k.Directory {
		return fmt.Errorf("user %s exists, and is not limited to the directory %s: %w", k.User, k.Directory, atoll.ErrConflict)
	}
	_, err = users.Authenticate(ctx, &atollv1.AuthenticateRequest{Name: k.User, Password: password})
	if errors.Is(err, atoll.ErrDenied) || errors.Is(err, atoll.ErrNotExist) {
		_, err = users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: k.User, Password: &password})
	}
	return err
}
