package server

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/pki"
	"github.com/atollstore/atoll/internal/testing/tiertest"
)

// Ever longer deadlines interrupt a join at each of its steps, until it succeeds.
func TestJoinTimeoutKeepsToken(t *testing.T) {
	tiertest.Standard(t)
	t.Parallel()
	s := start(t, hostConfig(t, "a", "--roles", "controller"), Options{})
	key, err := pki.NewRequest()
	if err != nil {
		t.Fatal(err)
	}
	join := &atollv1.JoinRequest{Token: token(t, s, 0), Csr: key.PEM(), Roles: []string{"node"}, Name: "b"}
	for limit := 50 * time.Microsecond; ; limit += limit / 2 {
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		_, err := s.membership.Join(ctx, join)
		cancel()
		if err == nil {
			return
		}
		if errors.Is(err, atoll.ErrDenied) || limit > patience {
			t.Fatalf("join within %v: %v", limit, err)
		}
	}
}
