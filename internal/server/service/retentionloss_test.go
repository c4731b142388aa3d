package service

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
)

func TestShorterLockIsALoss(t *testing.T) {
	locking := catalog.RemoteRule{Name: "r"}
	locking.Lock = 2 * time.Hour
	lock := func(d time.Duration) *atollv1.SetRemoteRuleRequest {
		return &atollv1.SetRemoteRuleRequest{Lock: durationpb.New(d)}
	}
	for name, c := range map[string]struct {
		rule catalog.RemoteRule
		next *atollv1.SetRemoteRuleRequest
		lost bool
	}{
		"left out": {locking, &atollv1.SetRemoteRuleRequest{}, true},
		"shorter":  {locking, lock(time.Hour), true},
		"removed":  {locking, nil, true},
		"the same": {locking, lock(2 * time.Hour), false},
		"new":      {catalog.RemoteRule{}, lock(time.Hour), false},
		"none":     {catalog.RemoteRule{}, nil, false},
	} {
		if loss := lockLoss(c.rule, c.next); (loss != nil) != c.lost {
			t.Errorf("%s: the loss is %v", name, loss)
		}
	}
}
