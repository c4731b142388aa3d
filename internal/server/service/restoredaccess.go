package service

import (
	"context"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// A restore can bring back access that has ended since. This file tells the operator which.

// maxAccessLines bounds the lines about each kind of access.
const maxAccessLines = 1000

// capLines cuts a list to maxAccessLines, and says so. all says where the rest is.
func capLines(lines []string, all string) []string {
	if more := len(lines) - maxAccessLines; more > 0 {
		return append(lines[:maxAccessLines], fmt.Sprintf("%d more; %s", more, all))
	}
	return lines
}

// describeAccess lists the users, grants, access keys, certificates and public buckets. After a restore of the
// metadata nothing shows which of them had ended.
func (svc *clusterService) describeAccess(ctx context.Context) ([]string, error) {
	users, err := svc.cat.Users(ctx)
	if err != nil {
		return nil, err
	}
	grants, err := describeGrants(ctx, svc.cat, users)
	if err != nil {
		return nil, err
	}
	keys, err := svc.cat.AccessKeys(ctx)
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
		if !k.Standby && !k.Expired(svc.cat.Clock().Now()) {
			ofKeys = append(ofKeys, fmt.Sprintf("user %q has the access key %s", k.User, k.ID))
		}
	}
	err = svc.cat.EachMedium(ctx, catalog.KindFS, func(m catalog.Medium) {
		if settings.IsPublic(m) {
			ofBuckets = append(ofBuckets, fmt.Sprintf("bucket %q is public", m.Name))
		}
	})
	lines := append(capLines(ofUsers, `"atoll user ls" lists all`), capLines(ofGrants, `"atoll grant" lists all`)...)
	lines = append(lines, capLines(ofKeys, `"atoll s3 key ls" lists all`)...)
	lines = append(lines, capLines(svc.describeCertificates(), `"atoll certificate ls" lists all`)...)
	return append(lines, capLines(ofBuckets, `"atoll s3 bucket ls" lists all`)...), err
}

// describeCertificates lists the users whose certificates are accepted, and such servers that do not run.
func (svc *clusterService) describeCertificates() (lines []string) {
	st := svc.cat.State()
	for _, c := range st.Certificates {
		switch {
		case !c.Valid() || !c.Expires.After(svc.cat.Clock().Now()):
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
