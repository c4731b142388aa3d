package service

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/gateway/s3"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// A restore can bring back access that has ended since. This file tells the operator which.

const (
	// maxAccessLines bounds the lines about each kind of access.
	maxAccessLines = 1000
	// exposedLimit bounds the search for the objects that a restore makes public.
	exposedLimit = 5 * time.Second
	// uncheckedObjects begins the last line about such objects if the search was cut short.
	uncheckedObjects = "objects that were not checked may be public again by their ACLs"
)

// capLines cuts a list to maxAccessLines, and says so. all tells where the rest is.
func capLines(lines []string, all string) []string {
	if more := len(lines) - maxAccessLines; more > 0 {
		return append(lines[:maxAccessLines], fmt.Sprintf("%d more; %s", more, all))
	}
	return lines
}

// describeAccess lists the users, grants, access keys, certificates and public buckets. After a restore of the
// metadata nothing tells which of them had ended.
func (b *Backend) describeAccess(ctx context.Context) ([]string, error) {
	users, err := b.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	grants, err := b.describeGrants(ctx, users)
	if err != nil {
		return nil, err
	}
	keys, err := b.cat.AccessKeys(ctx)
	if err != nil {
		return nil, err
	}
	var ofUsers, ofGrants, ofKeys, ofBuckets []string
	for _, u := range users {
		if u.Name != catalog.Root || u.Hash != "" {
			ofUsers = append(ofUsers, describeUser(u))
		}
	}
	for _, g := range grants {
		ofGrants = append(ofGrants, fmt.Sprintf("user %q may %s %q", g.User, g.Access, g.Path)+either(g.Trashed, " if it returns from the trash", ""))
	}
	for _, k := range keys {
		if !k.Standby && !k.Expired(b.cat.Clock().Now()) {
			ofKeys = append(ofKeys, fmt.Sprintf("user %q has the access key %s", k.User, k.ID))
		}
	}
	err = b.cat.EachMedium(ctx, catalog.KindFS, func(m catalog.Medium) {
		if settings.IsPublic(m) {
			ofBuckets = append(ofBuckets, fmt.Sprintf("bucket %q is public", m.Name))
		}
	})
	lines := append(capLines(ofUsers, `"atoll user ls" lists all`), capLines(ofGrants, `"atoll grant" lists all`)...)
	lines = append(lines, capLines(ofKeys, `"atoll s3 key ls" lists all`)...)
	lines = append(lines, capLines(b.describeCertificates(), `"atoll certificate ls" lists all`)...)
	return append(lines, capLines(ofBuckets, `"atoll s3 bucket ls" lists all`)...), err
}

// describeCertificates lists the users whose certificates are accepted, and such servers that do not run.
func (b *Backend) describeCertificates() (lines []string) {
	st := b.cat.State()
	for _, c := range st.Certificates {
		switch {
		case !c.Valid() || !c.Expires.After(b.cat.Clock().Now()):
		case c.User != "":
			lines = append(lines, fmt.Sprintf("user %q has a valid certificate", c.User))
		case !st.RolesOf(c.Server).Running:
			lines = append(lines, fmt.Sprintf("server %s is down, and has a valid certificate and token", st.ServerName(c.Server)))
		}
	}
	slices.Sort(lines)
	return lines
}

func describeUser(u catalog.User) string {
	role, password := "user", "without a password"
	if u.Admin {
		role = "administrator"
	} else if u.Viewer {
		role = "viewer"
	}
	switch {
	case u.Suspended():
		password = "with single sign-on, and is suspended"
	case u.SignOn != nil:
		password = "with single sign-on"
	case u.Hash != "":
		password = "with a password"
	}
	return fmt.Sprintf("%s %q exists, %s", role, u.Name, password)
}

// exposedBy describes the objects that are public by their ACL in a version of a bucket, and not in its working
// state. No failure of the search keeps the version from being restored.
func (b *Backend) exposedBy(ctx context.Context, rec catalog.Medium, version uint64) (lines []string) {
	if !settings.IsPublic(rec) || !s3.AllowsPublicObjects(settings.BucketRules.Of(rec)) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, exposedLimit)
	defer cancel()
	err := b.withFiles(ctx, rec, strconv.FormatUint(version, 10), func(then *fs.Client) error {
		return b.withFiles(ctx, rec, "", func(now *fs.Client) error {
			return s3.EachExposed(ctx, then, now, func(key string, _ uint64) error {
				if len(lines) == maxAccessLines {
					return fmt.Errorf("the list is full: %w", atoll.ErrTooLarge)
				}
				lines = append(lines, fmt.Sprintf("object %q is public again by its ACL", key))
				return nil
			})
		})
	})
	if err != nil {
		lines = append(lines, fmt.Sprintf("%s: %.300v", uncheckedObjects, err))
	}
	return lines
}

// summarizeExposed returns what the event of a restore says about the lines of exposedBy. It names no object.
func summarizeExposed(lines []string) string {
	n := len(lines)
	switch {
	case n == 0:
		return ""
	case strings.HasPrefix(lines[n-1], uncheckedObjects):
		return fmt.Sprintf("; objects public again: %d or more", n-1)
	}
	return fmt.Sprint("; objects public again: ", n)
}

// withFiles calls use with a version of a file system, or its working state.
func (b *Backend) withFiles(ctx context.Context, rec catalog.Medium, version string, use func(*fs.Client) error) error {
	h, err := b.volumes.OpenEngine(ctx, rec, version)
	if err != nil {
		return err
	}
	defer h.Leave()
	c := h.Engine.(*fs.FS).Attach(fs.ClientOptions{})
	defer c.Close()
	return use(c)
}
