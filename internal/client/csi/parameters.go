package csi

import (
	"maps"
	"slices"
	"strings"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/client/cli"
	"github.com/atollstore/atoll/internal/client/csi/driver"
	"github.com/atollstore/atoll/internal/cluster/settings"
)

// sidecarPrefix begins the parameters that Kubernetes' sidecars read or add.
const sidecarPrefix = "csi.storage.k8s.io/"

// parameters are those of a StorageClass and a VolumeAttributesClass. A zero field means that the parameter is
// absent.
type parameters struct {
	kind, cache, redundancy string
	limits                  *atollv1.Limits
	minReplicas             *int32
	classParameters
}

// parseParameters reads a request's parameters. The mutable ones take precedence.
func parseParameters(fixed, mutable map[string]string) (parameters, error) {
	var p parameters
	for _, key := range ownKeys(fixed) {
		var err error
		switch value := fixed[key]; key {
		case "kind":
			p.kind, err = value, oneOf(key, value, driver.KindVolume, driver.KindFileSystem)
		case "cache":
			p.cache, err = value, oneOf(key, value, string(settings.Volatile), string(settings.Writeback), string(settings.Writethrough))
		default:
			err = p.setMutable(key, value, "kind", "cache")
		}
		if err != nil {
			return p, err
		}
	}
	for _, key := range ownKeys(mutable) {
		if err := p.setMutable(key, mutable[key]); err != nil {
			return p, err
		}
	}
	return p, nil
}

// setMutable sets a parameter that can change later. The error for an unknown key lists the mutable keys and
// otherKeys.
func (p *parameters) setMutable(key, value string, otherKeys ...string) error {
	if key == "redundancy" {
		if _, err := catalog.ParseRedundancy(value); err != nil {
			return driver.Invalid("parameter %s: %v", key, err)
		}
		p.redundancy = value
		return nil
	}
	if key == "min-replicas" {
		n, err := settings.ParseMinReplicas(value)
		if err != nil {
			return driver.Invalid("parameter %v", err)
		}
		p.minReplicas = new(int32(n))
		return nil
	}
	if slices.Contains(classKeys(), key) {
		return p.classParameters.set(key, value)
	}
	known := slices.Concat(otherKeys, []string{"redundancy", "min-replicas"}, classKeys())
	for _, kind := range cli.LimitKinds {
		known = append(known, kind.Flag)
		if kind.Flag != key {
			continue
		}
		limit, err := cli.ParseLimit(value, strings.HasSuffix(key, "bytes"))
		if err != nil {
			return driver.Invalid("parameter %s: %v", key, err)
		}
		if p.limits == nil {
			p.limits = &atollv1.Limits{}
		}
		*kind.Of(p.limits) = limit
		return nil
	}
	return driver.Invalid("unknown parameter %.128q: want one of %s", key, strings.Join(known, ", "))
}

// check refuses parameters that a medium of that kind cannot have.
func (p parameters) check(kind string) error {
	switch {
	case p.kind != "" && p.kind != kind:
		return driver.Invalid("parameter kind is %q, but the medium is of kind %q", p.kind, kind)
	case kind == driver.KindFileSystem && p.limits != nil:
		return driver.Invalid("rate limits apply to volumes, not to shared file systems")
	case kind == driver.KindFileSystem && p.cache != "":
		return driver.Invalid("parameter cache applies to volumes, not to shared file systems")
	}
	return nil
}

// parseSnapshotParameters reads the parameters of a VolumeSnapshotClass or VolumeGroupSnapshotClass.
func parseSnapshotParameters(all map[string]string) (freeze bool, err error) {
	for _, key := range ownKeys(all) {
		if key != "freeze" {
			return false, driver.Invalid("unknown parameter %.128q: want only freeze", key)
		}
		if err := oneOf(key, all[key], "true", "false"); err != nil {
			return false, err
		}
	}
	return all["freeze"] != "false", nil
}

// ownKeys returns the sorted keys that are meant for the driver.
func ownKeys(all map[string]string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(key string) bool { return strings.HasPrefix(key, sidecarPrefix) })
}

func oneOf(key, value string, allowed ...string) error {
	if last := len(allowed) - 1; !slices.Contains(allowed, value) {
		return driver.Invalid("parameter %s is %.128q: want %s or %s", key, value, strings.Join(allowed[:last], ", "), allowed[last])
	}
	return nil
}
