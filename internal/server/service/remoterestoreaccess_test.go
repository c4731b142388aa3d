package service

import (
	"testing"

	"github.com/atollstore/atoll/internal/catalog"
)

func TestRestoredObjectLockNeedsTheLevel(t *testing.T) {
	const locked = `{"publicAcl":true,"objectLock":true}`
	for level, want := range map[int]string{
		catalog.LevelObjectVersions: locked, catalog.LevelObjectVersions - 1: `{"publicAcl":true,"objectLock":false}`,
	} {
		if got := rulesAtLevel(locked, level); got != want {
			t.Errorf("at level %d the rules are %s, want %s", level, got, want)
		}
	}
}
