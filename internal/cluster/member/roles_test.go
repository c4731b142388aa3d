package member

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/medium/mediumtest"
)

func TestRolesReachTheNextSession(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := mediumtest.NewCluster(t, 1)
		defer c.Close()
		lost, next := c.Owner("lost"), c.Owner("next")
		if err := next.Catalog.EndSession(t.Context(), lost.Session.ID()); err != nil {
			t.Fatal(err)
		}
		roles, began := []string{"gateway"}, time.Now()
		s := New(Options{Config: &Config{Roles: roles}, Session: func() *catalog.Session {
			if time.Since(began) < time.Second {
				return lost.Session
			}
			return next.Session
		}})
		if err := s.publishRoles(t.Context()); err != nil || !slices.Equal(next.Session.Process().Roles, roles) {
			t.Errorf("the roles are %v, %v", next.Session.Process().Roles, err)
		}
	})
}
