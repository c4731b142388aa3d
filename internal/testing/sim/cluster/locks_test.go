package cluster

import (
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/clock"
)

// lockLength lets a lock outlast two episodes, and the longest jump of a clock that the cluster does not notice.
const lockLength = clock.MinJump + 5*time.Minute

// lock is a locked version of a medium, or of an object in a bucket with Object Lock.
type lock struct {
	m       *medium
	version // For an object, this is its key with the version's ID, and one value.
	object  bool
	until   time.Time
	certain bool // The lock was acknowledged.
}

func (l *lock) String() string {
	if l.object {
		return l.m.name + "/" + l.name
	}
	return l.name
}

// lockEpisodes lock versions and objects, take them through a storm and another trouble, and wait for their end.
func lockEpisodes(second func(*world)) []func(*world) {
	return []func(*world){(*world).stormAgainstLocks, second, (*world).outliveLocks}
}

// troublesUnderLocks are the episodes that need not delete a medium, and lose no data.
var troublesUnderLocks = []func(*world){(*world).loseCatalog, (*world).revertCatalog, (*world).failover, (*world).replaceDisk}

// stormAgainstLocks has the operator's actions, with more of those that delete, strike media that hold locks.
func (w *world) stormAgainstLocks() {
	w.logf("episode: locks")
	w.within(requestLimit, "create a bucket with Object Lock", w.createVault)
	w.must("lock an object", lockObject(w, nil))
	for _, m := range filter(w.media, func(m *medium) bool { return m.describe().Parent == "" }) {
		w.within(statusLag, "lock a version", func() error { return lockVersion(w, m) })
	}
	for _, l := range w.locks {
		_ = l.assail()
	}
	defer func(before plan) { w.plan.actions, w.plan.longestFault = before.actions, before.longestFault }(w.plan)
	w.plan.longestFault = time.Minute
	w.plan.actions = append(slices.Clone(w.plan.actions), action{"delete", remove}, action{"trash", trash}, action{"restore", restore},
		action{"refused deletion", func(w *world, _ *medium) error { return pick(w, w.locks...).assail() }})
	if !w.clocksJump() { // A lock that is set while a clock is behind rightly lasts longer by that much.
		w.plan.actions = append(w.plan.actions, action{"locked version", lockVersion}, action{"locked object", lockObject})
	}
	w.storm()
}

func (w *world) clocksJump() bool {
	return slices.ContainsFunc(w.plan.faults, func(f fault) bool { return f.name == "clock jump" })
}

// s3 sends one request to a bucket, and returns the answer and the ID of its version.
func (m *medium) s3(method, target string, body []byte) (data []byte, id string, err error) {
	ctx, cancel := context.WithTimeout(m.w.ctx, requestLimit)
	defer cancel()
	c, _ := dialS3(ctx, pick(m.w, m.w.gateways()...), m.name)
	defer c.Close()
	data, id, err = c.(s3Connection).send(ctx, method, target, body)
	m.w.logf("operator: %s %s/%s returns %v", method, m.name, target, err)
	return data, id, err
}

func (w *world) createVault() (err error) {
	if w.vault, err = w.createMediumOf(bucket); err != nil {
		return err
	}
	for _, rule := range [][2]string{{"?versioning", "<V><Status>Enabled</Status></V>"}, {"?object-lock", "<C><ObjectLockEnabled>Enabled</ObjectLockEnabled></C>"}} {
		_, _, err := w.vault.s3(http.MethodPut, rule[0], []byte(rule[1]))
		w.must("configure "+rule[0], err)
	}
	w.vault.startClients()
	return nil
}

// lockVersion leaves out clones, because the operator may have to lower their redundancy.
func lockVersion(w *world, m *medium) error {
	v, err := m.anyVersion()
	if err != nil {
		return err
	}
	if info, err := ask(w, w.api().Volumes.GetVolume, &atollv1.GetVolumeRequest{Name: m.name}); err != nil || info.Parent != "" {
		return errors.Join(err, errSkipped)
	}
	l := &lock{m: m, version: v, until: time.Now().Add(lockLength)}
	w.locks = append(w.locks, l)
	_, err = call(w, w.api().Versions.UpdateVersion, &atollv1.UpdateVersionRequest{Name: v.name, LockUntil: timestamppb.New(l.until)})
	l.certain = err == nil
	return err
}

// lockObject locks a new version of a key that is no register, so all locked objects hide each other.
func lockObject(w *world, _ *medium) error {
	value := w.nextID()
	_, id, err := w.vault.s3(http.MethodPut, "locked", encode(0, value, itemSize(value)))
	if err != nil {
		return err
	}
	l := &lock{m: w.vault, version: version{"locked?versionId=" + id, []int64{value}}, object: true, until: time.Now().Add(lockLength)}
	w.locks = append(w.locks, l)
	_, _, err = w.vault.s3(http.MethodPut, l.name+"&retention", retention(l.until))
	l.certain = err == nil
	return err
}

func retention(until time.Time) []byte {
	return fmt.Appendf(nil, "<R><Mode>COMPLIANCE</Mode><RetainUntilDate>%s</RetainUntilDate></R>", until.UTC().Format(time.RFC3339Nano))
}

// holds reports whether every server must still respect the lock.
func (l *lock) holds() bool {
	margin := 2 * maxDrift
	if l.m.w.clocksJump() {
		margin += clock.MinJump
	}
	return l.certain && time.Until(l.until) > margin
}

// refuses takes the result of a request that must fail while the lock holds.
func (l *lock) refuses(what string, err error) error {
	if err == nil && l.holds() {
		l.m.w.failf("%s has succeeded for %v, which is locked for another %v", what, l, time.Until(l.until))
	}
	return err
}

func (l *lock) delete() (err error) {
	if w := l.m.w; l.object {
		_, _, err = l.m.s3(http.MethodDelete, l.name, nil)
	} else {
		l.m.versions = filter(l.m.versions, func(v version) bool { return v.name != l.name })
		_, err = call(w, w.api().Versions.DeleteVersion, &atollv1.DeleteVersionRequest{Name: l.name})
	}
	return l.refuses("a deletion", err)
}

// assail tries to shorten the lock and to delete what it keeps. It returns errSkipped if the lock need not hold.
func (l *lock) assail() error {
	w, soon := l.m.w, time.Now().Add(time.Second)
	if !l.holds() {
		return errSkipped
	}
	if l.object {
		_, _, _ = l.m.s3(http.MethodDelete, "locked", nil) // This only hides it.
		_, _, err := l.m.s3(http.MethodPut, l.name+"&retention", retention(soon.Add(time.Minute)))
		_ = l.refuses("an earlier date", err)
	} else {
		_ = l.refuses("an earlier date", errorOf(call(w, w.api().Versions.UpdateVersion, &atollv1.UpdateVersionRequest{Name: l.name, LockUntil: timestamppb.New(soon)})))
		_ = l.refuses("unprotecting", errorOf(call(w, w.api().Versions.UpdateVersion, &atollv1.UpdateVersionRequest{Name: l.name, Protected: new(false)})))
	}
	_ = l.delete()
	return nil
}

// holdsLocks reports whether a medium may refuse its deletion.
func (w *world) holdsLocks(name string) bool {
	return slices.ContainsFunc(w.locks, func(l *lock) bool { return l.m.name == name })
}

// checkLocks demands that whatever is locked reads as it did, and still cannot be deleted.
func (w *world) checkLocks() {
	for _, l := range w.locks {
		var got []int64
		w.within(statusLag, fmt.Sprint("a read of the locked ", l), func() (err error) {
			switch {
			case !l.holds():
			case l.object:
				var data []byte
				data, _, err = l.m.s3(http.MethodGet, l.name, nil)
				got = []int64{decode(0, data, itemSize)}
			default:
				got, err = l.m.readAll(pick(w, w.gateways()...), l.name)
			}
			return err
		})
		if l.holds() && !slices.Equal(got, l.values) {
			w.failf("the locked %v has changed from %v to %v", l, l.values, got)
		}
		if l.assail() == nil {
			w.covered("kept lock")
		}
	}
}

// outliveLocks tries to delete what is locked until that succeeds, which must be neither early nor never. Then it deletes the media.
func (w *world) outliveLocks() {
	w.logf("episode: end of the locks")
	concurrently(w.media, (*medium).pause)
	concurrently(filter(w.media, func(m *medium) bool { return w.holdsLocks(m.name) }), w.forget)
	for _, l := range filter(w.locks, (*lock).holds) { // No client keeps the media busy now.
		_ = l.refuses("the removal of its medium", w.deleteMedium(l.m.name))
	}
	limit := lockLength + time.Since(w.began) + w.plan.recovery // Older metadata postpone a lock by their age.
	concurrently(w.locks, func(l *lock) {
		w.within(limit, fmt.Sprint("the lock of ", l, " ends"), func() error { return unlessAbsent(nil, l.delete()) })
	})
	w.within(limit, "delete the bucket with Object Lock", w.deleteVault)
	for _, l := range filter(w.locks, func(l *lock) bool { return l.m != w.vault }) {
		w.within(limit, "delete "+l.m.name, func() error { return w.deleteMedium(l.m.name) })
	}
	w.locks, w.vault = nil, nil
	w.covered("ended locks")
}

// deleteVault does what an S3 client has to.
func (w *world) deleteVault() error {
	m := w.vault
	if _, err := call(w, w.api().Versions.DeleteVersion, &atollv1.DeleteVersionRequest{Name: m.name, All: true}); err != nil {
		return err
	}
	data, _, err := m.s3(http.MethodGet, "?versions", nil)
	var list struct {
		Entries []struct{ Key, VersionId string } `xml:",any"`
	}
	if err == nil {
		err = xml.Unmarshal(data, &list)
	}
	for _, v := range list.Entries {
		if err == nil && v.Key != "" {
			_, _, err = m.s3(http.MethodDelete, v.Key+"?versionId="+v.VersionId, nil)
		}
	}
	if err == nil {
		_, _, err = m.s3(http.MethodDelete, "", nil)
	}
	return err
}
