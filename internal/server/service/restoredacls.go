package service

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/manage"
	"github.com/atollstore/atoll/internal/primary/mediaset"
)

// An object's ACL is stored with the object, so a restore would bring back one that has been withdrawn. After a
// restore, an object is public by its ACL only if its key was so just before too.

var errPublicObject = errors.New("an object has a public ACL")

// hasPublicACLs reports whether a version has an object with the ACL public-read that may come to count.
func (svc *versionService) hasPublicACLs(ctx context.Context, rec catalog.Medium, v medium.Version) (bool, error) {
	if !s3.MayHavePublicACLs(settings.BucketRules.Of(rec)) {
		return false, nil
	}
	err := svc.withFiles(ctx, rec, strconv.FormatUint(v.Number, 10), func(then *fs.Client) error {
		return s3.EachExposed(ctx, then, nil, func(string, uint64) error { return errPublicObject })
	})
	if err == nil || errors.Is(err, errPublicObject) {
		return err != nil, nil
	}
	return false, api.WithHint(fmt.Errorf("read the ACLs of the version's objects: %w", err),
		"a bucket without a public ACL and without a public access block is restored unread")
}

// restoreWithACLs restores a version for which hasPublicACLs is true, and fills in the answer.
func (svc *versionService) restoreWithACLs(ctx context.Context, rec catalog.Medium, o *mediaset.Handle, v medium.Version, save bool, out *atollv1.RestoreVersionResponse) error {
	return svc.withFiles(ctx, rec, strconv.FormatUint(v.Number, 10), func(then *fs.Client) error {
		if opts := undoVersion(rec, v, save); opts != nil {
			saved, err := o.Backup(ctx, *opts)
			if err != nil {
				return err
			}
			out.Saved = manage.VersionMessage(svc.cat, rec, o.State(), saved, nil)
		}
		var withdrawn []uint64
		err := o.RestoreAmended(ctx, v.Number, out.Saved.GetNumber(), func(now *fs.Client) error {
			return s3.EachExposed(ctx, then, now, func(key string, ino uint64) error {
				if withdrawn = append(withdrawn, ino); len(withdrawn) <= maxAccessLines {
					out.Exposed = append(out.Exposed, fmt.Sprintf("object %q stays private, although the version has it public", key))
				}
				return nil
			})
		}, func(restored *fs.Client) error { return s3.MakePrivate(restored, withdrawn) })
		if more := len(withdrawn) - maxAccessLines; more > 0 {
			out.Exposed = append(out.Exposed, fmt.Sprintf("%d more objects stay private", more))
		}
		out.Version = manage.VersionMessage(svc.cat, rec, o.State(), v, nil)
		return err
	})
}

// blockUnknownACLs comes before the restore of a bucket whose present state cannot be read. It returns what to report about that.
func (svc *versionService) blockUnknownACLs(ctx context.Context, rec catalog.Medium) (losses []string, err error) {
	if !s3.AllowsPublicObjects(settings.BucketRules.Of(rec)) {
		return nil, nil
	}
	_, err = svc.records.Update(ctx, rec.ID, func(m *catalog.Medium) error {
		_, err := manage.BlockPublicObjects(m)
		return err
	})
	if err != nil {
		return nil, err
	}
	return []string{"the ACLs of its objects; " + manage.AllowPublicObjects}, retry.Sleep(ctx, atoll.S3RevokeWait)
}

// summarizeKeptPrivate returns what the event of a restore says about the lines of restoreWithACLs. It names no object.
func summarizeKeptPrivate(lines []string) string {
	switch n := len(lines); {
	case n == 0:
		return ""
	case n > maxAccessLines:
		return fmt.Sprint("; objects kept private: over ", maxAccessLines)
	}
	return fmt.Sprint("; objects kept private: ", len(lines))
}

// withFiles calls use with a version of a file system, or its working state.
func (svc *versionService) withFiles(ctx context.Context, rec catalog.Medium, version string, use func(*fs.Client) error) error {
	h, err := svc.media.OpenEngine(ctx, rec, version)
	if err != nil {
		return err
	}
	defer h.Leave()
	c := h.Engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer c.Close()
	return use(c)
}
