package service

import (
	"cmp"
	"context"
	"strings"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

// describeRightsCall returns the text and the object of the event of a call about users, keys or settings. Any
// other call keeps its own.
func describeRightsCall(c api.Call) (text, object string) {
	switch q := c.Request.(type) {
	case *atollv1.CreateUserRequest:
		return c.What + describeRole(q.Admin, q.Viewer), c.Object
	case *atollv1.UpdateUserRequest:
		return cmp.Or(describeUserUpdate(q), c.What), c.Object
	case *atollv1.CreateAccessKeyRequest:
		key := response[atollv1.CreateAccessKeyResponse](c).GetKey()
		text = either(q.ImportId != "", "import", "create") + " access key"
		if user := cmp.Or(key.GetUser(), q.User); user != "" {
			text += " of user " + user
		}
		if q.ReadOnly {
			text += ", read-only"
		}
		if q.Bucket != "" { // Like all events, it names no prefix.
			text += ", for " + either(q.Prefix != "", "a part of ", "") + "bucket " + q.Bucket
		}
		return text, key.GetId()
	case *atollv1.ChangeOwnerRequest:
		return "change owner to " + q.Owner, c.Object
	case *atollv1.SetQuotaRequest:
		if q.User != "" {
			return either(q.Bytes == 0, "remove quota of user", "set quota of user to "+atoll.FormatSize(q.Bytes)), c.Object
		}
	case *atollv1.ShareMirrorRequest:
		return "share mirror with " + q.Peer, c.Object
	case *atollv1.PromoteMirrorRequest:
		return c.What + either(q.Force, " by force", ""), c.Object
	case *atollv1.SetConfigRequest:
		return describeSetting(q), c.Object
	}
	return c.What, c.Object
}

// describeRole returns the words that follow "create user".
func describeRole(admin, viewer bool) string {
	return either(admin, " as an administrator", either(viewer, " as a viewer", ""))
}

func describeUserUpdate(q *atollv1.UpdateUserRequest) string {
	var changes []string
	if q.Admin != nil {
		changes = append(changes, either(*q.Admin, "make user an administrator", "make user no administrator"))
	}
	if q.Password != nil {
		changes = append(changes, either(*q.Password != "", "set a new password of user", "remove the password of user"))
	}
	if q.Strict != nil {
		changes = append(changes, either(*q.Strict, "make user strict", "make user not strict"))
	}
	return strings.Join(changes, "; ")
}

// describeSetting shows a value only if the setting is known not to be a secret.
func describeSetting(q *atollv1.SetConfigRequest) string {
	switch q.Name {
	case "log-level", "max-lock", "min-replicas", "repair-after", "repair-rate", "replica-timeout":
		return "change setting to " + cmp.Or(q.Value, "each server's own value")
	}
	return either(q.Value == "", "remove setting", "change setting")
}

// withoutSecret clears a call's object if a secret may stand in its place.
func withoutSecret(ctx context.Context, c api.Call) api.Call {
	switch c.Request.(type) {
	case *atollv1.RevokeTokenRequest: // It accepts a whole token. The call's own event has the ID.
		c.Object = ""
	case *atollv1.RevokeAccessKeyRequest: // Only a key that was found shows that the ID is one.
		if (c.Err != nil || c.Failed) && api.NotedKind(ctx, c.Object) == "" {
			c.Object = ""
		}
	}
	return c
}

func either(condition bool, yes, no string) string {
	if condition {
		return yes
	}
	return no
}
