package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) s3Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "s3",
		Short: "Manage access keys and buckets for S3 clients",
		Long: `Servers that were started with --s3 ADDRESS serve S3. A bucket is a file system,
so mounts and WebDAV see the same files. A client needs an access key.`,
		GroupID: "use",
	}
	key := &cobra.Command{Use: "key", Short: "Create, list and revoke access keys"}
	key.AddCommand(a.s3KeyCreate(), a.s3KeyList(), a.s3KeyRevoke())
	bucket := &cobra.Command{Use: "bucket", Short: "Manage buckets, and serve file systems as buckets"}
	bucket.AddCommand(a.bucketCreate(), a.bucketList(), a.bucketRemove(), a.bucketEnable(), a.bucketDisable())
	cmd.AddCommand(key, bucket)
	return cmd
}

func (a *App) s3KeyCreate() *cobra.Command {
	var req atollv1.CreateAccessKeyRequest
	var expires, from string
	var ignorePolicy bool
	cmd := &cobra.Command{
		Use:   "create [USER]",
		Short: "Create or import an access key",
		Long: `Create an access key for a user, by default for yourself. It may do what that
user may do with buckets, unless the flags limit it. The secret is shown only
now. With -q, only the two variables for S3 clients are printed.

With --from, an administrator imports a key of another S3 server, with its ID,
secret and expiry. The file is MinIO's IAM export, JSON, CSV with a header, or
settings such as .env, rclone.conf and AWS's credentials. If the file has the
key's policy, the flags must limit the key to what that allows.`,
		Example: `  export $(atoll s3 key create -q)
  atoll s3 key create alice --bucket photos --prefix 2026/ --read-only
  atoll s3 key create backup --expires 90d
  atoll s3 key create shop --from old-iam-info.zip --id shop-app`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				req.User = args[0]
			}
			if expires != "" {
				life, err := atoll.ParseDuration(expires)
				if err != nil {
					return client.Usagef("--expires: %v", err)
				}
				req.Life = durationpb.New(life)
			}
			if cmd.Flags().Changed("from") {
				return a.importKey(cmd, &req, from, ignorePolicy)
			}
			if req.ImportId != "" {
				return client.Usagef("--id needs --from")
			}
			if ignorePolicy {
				return client.Usagef("--ignore-policy needs --from")
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				return showReply(ctx, a, c.S3.CreateAccessKey, &req, func(r *atollv1.CreateAccessKeyResponse) {
					fmt.Fprintf(a.Out, "AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n", r.Key.Id, r.Secret)
					a.Hint("this key of user %s has %s access to %s\nits secret is not shown again", r.Key.User, keyAccess(r.Key), keyScope(r.Key))
					a.noteMissingBucket(r)
				})
			})
		},
	}
	f := cmd.Flags()
	f.BoolVar(&req.ReadOnly, "read-only", false, "allow only reading and listing")
	f.StringVar(&req.Bucket, "bucket", "", "allow only the objects of this bucket")
	f.StringVar(&req.Prefix, "prefix", "", "allow only the keys in --bucket that begin with this")
	f.StringVar(&expires, "expires", "", "expire after this time, such as 12h or 90d (default: never)")
	f.StringVar(&from, "from", "", "import the key from this file; - is standard input")
	f.StringVar(&req.ImportId, "id", "", "the key to import, if the file has several")
	f.BoolVar(&ignorePolicy, "ignore-policy", false, "import the key although it gains permissions that its policy does not give")
	return cmd
}

func (a *App) noteMissingBucket(r *atollv1.CreateAccessKeyResponse) {
	if r.BucketMissing {
		a.Hint("there is no bucket %s yet; the key is for the first that user %s gets under that name", r.Key.Bucket, r.Key.User)
	}
}

func keyAccess(k *atollv1.AccessKey) string {
	if k.ReadOnly {
		return "read"
	}
	return "full"
}

func keyScope(k *atollv1.AccessKey) string {
	scope := cmp.Or(k.Bucket, "all buckets")
	if k.Prefix != "" {
		scope += "/" + k.Prefix
	}
	if k.BucketDeleted {
		scope += " (deleted)"
	}
	return scope
}

func (a *App) s3KeyList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List access keys, without their secrets",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				r, err := c.S3.ListAccessKeys(ctx, &atollv1.ListAccessKeysRequest{})
				if err != nil {
					return err
				}
				slices.SortFunc(r.Keys, func(x, y *atollv1.AccessKey) int { return x.Created.AsTime().Compare(y.Created.AsTime()) })
				return client.ShowList(&a.App, r, r.Keys, func() { a.printAccessKeys(r.Keys) })
			})
		},
	}
}

func (a *App) printAccessKeys(keys []*atollv1.AccessKey) {
	if len(keys) == 0 {
		a.Hint(`no access keys; "atoll s3 key create" makes one`)
		return
	}
	rows := make([][]string, 0, len(keys))
	for _, k := range keys {
		expires := "never"
		if k.Expires != nil {
			expires = shortTime(k.Expires.AsTime())
			if k.Expires.AsTime().Before(time.Now()) {
				expires = "expired"
			}
		}
		rows = append(rows, []string{k.Id, k.User, keyAccess(k), expires, keyScope(k)})
	}
	a.Table([]string{"ID", "USER", "ACCESS", "EXPIRES", "TO"}, rows)
}

func (a *App) s3KeyRevoke() *cobra.Command {
	return &cobra.Command{
		Use:     "revoke ID",
		Aliases: []string{"rm"},
		Short:   "Revoke an access key",
		Long: `Revoke an access key, and with it the URLs and forms that it has signed. When the
command returns, every server refuses new requests with it.`,
		Args: exactArgs(1, "a key's id"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				req := &atollv1.RevokeAccessKeyRequest{Id: args[0]}
				return showReply(ctx, a, c.S3.RevokeAccessKey, req, func(r *atollv1.AccessKey) { fmt.Fprintf(a.Out, "access key %s of user %s revoked\n", r.Id, r.User) })
			})
		},
	}
}
