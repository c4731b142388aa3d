package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/client/cli/client"
)

func (a *App) bucketCreate() *cobra.Command {
	req := atollv1.CreateVolumeRequest{Kind: kindFS.word, Properties: map[string]string{api.BucketProperty: api.BucketOn}}
	cmd := &cobra.Command{
		Use:     "create NAME",
		Short:   "Create a file system that is a bucket",
		Long:    `Create a file system that is a bucket, as S3's CreateBucket does.`,
		Example: "  atoll s3 bucket create photos --owner alice",
		Args:    exactArgs(1, "a name"),
		RunE: func(cmd *cobra.Command, args []string) error {
			req.Name = args[0]
			if err := api.CheckBucketName(req.Name); err != nil {
				return err
			}
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				v, err := c.Volumes.CreateVolume(ctx, &req)
				if err != nil {
					return err
				}
				return a.Show(v, func() { fmt.Fprintf(a.Out, "bucket %s created\n", v.Name) })
			})
		},
	}
	cmd.Flags().StringVar(&req.Owner, "owner", "", "user who owns it (default: you)")
	return cmd
}

func (a *App) bucketEnable() *cobra.Command {
	return &cobra.Command{
		Use:   "enable NAME",
		Short: "Serve an existing file system as a bucket",
		Long: `Serve an existing file system as a bucket. At its first S3 request it gets an
index of names in byte order, in the background.

The bucket is private, also if it was public when it was last served.`,
		Args: exactArgs(1, "a file system"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := api.CheckBucketName(args[0]); err != nil {
				return api.WithHint(err, `"atoll mv" gives the file system another name`)
			}
			return a.setBucket(cmd, args[0], api.BucketOn, "file system %s is now a bucket\n")
		},
	}
}

func (a *App) bucketDisable() *cobra.Command {
	return &cobra.Command{
		Use:   "disable NAME",
		Short: "Stop serving a file system as a bucket, and keep its files",
		Args:  exactArgs(1, "a bucket"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.setBucket(cmd, args[0], "", "file system %s is no longer a bucket\n")
		},
	}
}

func (a *App) bucketRemove() *cobra.Command {
	return &cobra.Command{
		Use:   "rm NAME",
		Short: "Move a bucket, with its objects and versions, to the trash",
		Args:  exactArgs(1, "a bucket"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				v, err := c.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: args[0]})
				if err != nil {
					return kindFS.rewordMissing(err, args)
				}
				if v.Name != args[0] || v.Properties[api.BucketProperty] != api.BucketOn {
					return fmt.Errorf("%q is not a bucket: %w", args[0], atoll.ErrInvalid)
				}
				req := &atollv1.DeleteVolumeRequest{Name: v.Name}
				return showReply(ctx, a, c.Volumes.DeleteVolume, req, func(r *atollv1.DeleteVolumeResponse) { a.removed(req, r) })
			})
		},
	}
}

func (a *App) setBucket(cmd *cobra.Command, name, value, done string) error {
	return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
		e, err := c.Names.GetEntry(ctx, &atollv1.GetEntryRequest{Path: name})
		if err != nil {
			return DidYouMean(ctx, c, name, err)
		}
		if e.Kind != kindFS.word {
			return fmt.Errorf("%q is not a file system, so it cannot be a bucket: %w", name, atoll.ErrInvalid)
		}
		r, err := c.Names.SetProperties(ctx, &atollv1.SetPropertiesRequest{Path: name, Properties: map[string]string{api.BucketProperty: value}})
		if err != nil {
			return err
		}
		return a.Show(r, func() { fmt.Fprintf(a.Out, done, name) })
	})
}

func (a *App) bucketList() *cobra.Command {
	return &cobra.Command{
		Use:   "ls",
		Short: "List buckets",
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.Call(cmd, func(ctx context.Context, c *api.Client) error {
				all, err := listMedia(ctx, c, kindFS.word)
				if err != nil {
					return err
				}
				all = slices.DeleteFunc(all, func(v *atollv1.Volume) bool {
					if v.Properties[api.BucketProperty] != api.BucketOn {
						return true
					}
					hidden := strings.Contains(v.Name, "/") || strings.Contains(v.Name, api.BucketVersionSeparator)
					if hidden { // It was moved, cloned or restored to that name.
						a.Hint(`S3 cannot address %s; "atoll mv" gives it another name`, client.Printable(v.Name))
					}
					return hidden
				})
				return client.ShowList(&a.App, &atollv1.ListVolumesResponse{Volumes: all}, all, func() {
					if len(all) == 0 {
						a.Hint(`no buckets; "atoll s3 bucket create NAME" makes one`)
						return
					}
					rows := make([][]string, 0, len(all))
					for _, v := range all {
						rows = append(rows, []string{v.Name, v.Owner, shortTime(v.Created.AsTime())})
					}
					a.Table(withPublic([]string{"NAME", "OWNER", "CREATED"}, rows, all))
				})
			})
		},
	}
}

// withPublic adds a last column to a table with one row for each medium, if any is a public bucket.
func withPublic(headers []string, rows [][]string, media []*atollv1.Volume) ([]string, [][]string) {
	if !slices.ContainsFunc(media, (*atollv1.Volume).GetPublic) {
		return headers, rows
	}
	for i, v := range media {
		rows[i] = append(rows[i], map[bool]string{true: "public", false: "private"}[v.Public])
	}
	return append(headers, "ACCESS"), rows
}
