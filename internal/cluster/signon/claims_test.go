package signon

import (
	"encoding/json"
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

func FuzzClaims(f *testing.F) {
	f.Add(`{"a": {"b": ["ops", 1]}, "email": []}`, `{"email": [], "email_verified": true}`, "a.b")
	f.Add(`{"email": "ops"}`, `{"email": "other", "email_verified": true}`, "email")
	f.Fuzz(func(t *testing.T, token, userInfo, claim string) {
		var first, second claims
		if json.Unmarshal([]byte(token), &first) != nil || json.Unmarshal([]byte(userInfo), &second) != nil {
			return
		}
		verified := slices.Concat(first.groups("email"), second.groups("email"))
		who := first.over(second).person(&catalog.Provider{GroupsClaim: claim, NameClaim: claim, Admins: []string{"ops"}}, "s")
		if admitted := who.role != noRole; admitted != slices.Contains(who.groups, "ops") || admitted && claim == "email" && !slices.Contains(verified, "ops") {
			t.Errorf("%+v", who)
		}
	})
}
