package manage

import (
	"slices"
	"testing"

	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestTimeoutEndsTheRoundOfLogRetries(t *testing.T) {
	var u unloggedSet
	for id := range atoll.MediumID(4) {
		u.add(id)
	}
	outcomes := []error{nil, atoll.ErrUnavailable, atoll.ErrTimeout, nil}
	u.retry(func(id atoll.MediumID) error { return outcomes[id] })
	if want := []atoll.MediumID{1, 3, 2}; !slices.Equal(u.queue, want) {
		t.Errorf("the queue is %v, want %v", u.queue, want)
	}
}
