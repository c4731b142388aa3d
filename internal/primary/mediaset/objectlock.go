package mediaset

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/settings"
	"github.com/atollstore/atoll/internal/medium/fs"
)

// RefuseObjectLock returns ErrDenied if the medium is a bucket with Object Lock. It asks the catalog, because the record
// of an open medium does not follow its rules. Only an answer that is given while the engine is closed stays true.
func (o *Handle) RefuseObjectLock(ctx context.Context) error {
	if o.medium.Info().Kind != catalog.KindFS {
		return nil
	}
	rec, err := o.set.cat.Medium(ctx, o.id)
	if err != nil {
		return err
	}
	return rec.RefuseObjectLock()
}

// recallObjectLock gives the record of a bucket that is being opened the flag for its file system's Object Lock. A
// restore of older metadata loses the flag if the log could not repeat it.
func (o *Handle) recallObjectLock(ctx context.Context) error {
	rec := o.medium.Info()
	files, isFS := o.slot.engine.(*fs.FS)
	if !isFS || !files.HasObjectLockOf(o.id) || rec.HasObjectLock() || rec.State != catalog.MediumLive || Receiving(rec) {
		return nil
	}
	var damage error
	err := o.medium.Update(ctx, func(rec *catalog.Medium) { damage = setObjectLock(rec) })
	return cmp.Or(err, damage)
}

// setObjectLock adds the flag to a bucket's rules, of which only the S3 gateway knows the rest.
func setObjectLock(rec *catalog.Medium) error {
	var rules map[string]json.RawMessage
	if json.Unmarshal([]byte(cmp.Or(settings.BucketRules.Of(*rec), "{}")), &rules) != nil || rules == nil {
		return fmt.Errorf("the rules of bucket %q: %w", rec.Name, atoll.ErrCorrupt)
	}
	rules["objectLock"] = json.RawMessage("true")
	text, err := json.Marshal(rules)
	if err == nil {
		settings.BucketRules.Set(rec, string(text))
	}
	return err
}
