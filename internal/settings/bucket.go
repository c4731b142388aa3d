package settings

import (
	"fmt"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/atoll"
	"github.com/atollstore/atoll/internal/catalog"
)

// IsBucket reports whether a medium is served over S3.
func IsBucket(m catalog.Medium) bool {
	return m.Kind == catalog.KindFS && m.Props[api.BucketProperty] == api.BucketOn
}

func checkBucket(value string) error {
	if value != api.BucketOn {
		return fmt.Errorf("property %s=%q: want %s, or no value: %w", api.BucketProperty, value, api.BucketOn, atoll.ErrInvalid)
	}
	return nil
}
