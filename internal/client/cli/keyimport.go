package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/textfile"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

// importKey is "atoll s3 key create --from". It takes one key at a time, because each needs its user and its limits here.
func (a *App) importKey(cmd *cobra.Command, req *atollv1.CreateAccessKeyRequest, file string, ignorePolicy bool) error {
	if req.User == "" { // The default would be an administrator.
		return client.Usagef("--from needs the USER whose key it becomes")
	}
	in, name := a.In, "standard input"
	if file != "-" {
		f, err := os.Open(textfile.ExpandHome(file))
		if err != nil {
			return err
		}
		defer f.Close()
		in, name = f, file
	}
	data, err := readKeyFile(in)
	if err == nil {
		err = fillFromKeyFile(req, data, ignorePolicy)
	}
	if err != nil {
		return client.Usagef("%s: %v", name, err)
	}
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		r, err := c.S3.CreateAccessKey(ctx, req)
		if err != nil {
			return err
		}
		return a.Show(r, func() {
			fmt.Fprintf(a.Out, "access key %s of user %s imported, with %s access to %s\n", r.Key.Id, r.Key.User, keyAccess(r.Key), client.Printable(keyScope(r.Key)))
			a.noteMissingBucket(r)
		})
	})
}

// fillFromKeyFile gives a request the ID, the secret and the remaining life of the key that it names, or of the only one.
func fillFromKeyFile(req *atollv1.CreateAccessKeyRequest, data []byte, ignorePolicy bool) error {
	keys, err := parseKeys(data)
	if err != nil {
		return err
	}
	k, err := chooseKey(keys, req.ImportId)
	if err != nil {
		return err
	}
	if err := cmp.Or(k.checkLiteral(), k.checkParent(keys)); err != nil {
		return err
	}
	expires, err := k.expires()
	switch {
	case err != nil:
		return err
	case k.secret == "":
		return errors.New("the key has no secret")
	case k.token != "":
		return errors.New("the key has a session token, and temporary keys cannot be imported")
	case k.disabled():
		return errors.New("the key is disabled")
	case expires.IsZero() || req.Life != nil:
	case time.Until(expires) <= 0:
		return errors.New("the key has expired; --expires renews it")
	default:
		req.Life = durationpb.New(time.Until(expires))
	}
	req.ImportId, req.ImportSecret = k.id, k.secret
	if ignorePolicy {
		return nil
	}
	policies, err := k.policies(data)
	return cmp.Or(err, checkPolicies(policies, req))
}

func chooseKey(keys []savedKey, id string) (savedKey, error) {
	var ids []string
	var chosen []savedKey
	for _, k := range keys {
		if k.id == "" {
			continue
		}
		ids = append(ids, client.Printable(k.id))
		if id == "" || k.id == id {
			chosen = append(chosen, k)
		}
	}
	slices.Sort(ids)
	ids, chosen = slices.Compact(ids), slices.Compact(chosen)
	switch {
	case len(ids) == 0:
		return savedKey{}, errors.New("no access key found; want MinIO's IAM export, or JSON, CSV or settings with names such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case len(chosen) == 0 && slices.ContainsFunc(keys, func(k savedKey) bool { return k.encoded }):
		return savedKey{}, errEncodedKey
	case len(chosen) == 0, id == "" && len(ids) > 1:
		return savedKey{}, fmt.Errorf("choose one of its keys with --id: %s", strings.Join(ids, ", "))
	case len(chosen) > 1:
		return savedKey{}, errors.New("the key is there several times, with different values")
	}
	return chosen[0], nil
}
