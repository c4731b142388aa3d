package redis

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/gateway/resp"
)

// aliasOfDB0 is the master's name in most configurations of Sentinel. They often select several numbers, as Celery's
// broker and results do, which only the master db0 has.
const aliasOfDB0 = "mymaster"

// aliasValid reports whether the alias stands for db0. It does not while a database of any user has the name, or the
// name has a port of its own. The clients of a forbidden, renamed or removed database would otherwise write to db0.
func (t *topology) aliasValid(ctx context.Context) (bool, error) {
	rec, err := t.front.env.Catalog.MediumByName(ctx, aliasOfDB0)
	taken := err == nil && rec.Kind == catalog.KindDB
	if err != nil && !errors.Is(err, atoll.ErrNotExist) || taken {
		return false, err
	}
	ports, err := t.front.env.Catalog.RedisPorts(ctx)
	return err == nil && !slices.ContainsFunc(ports, func(p catalog.RedisPort) bool { return p.Name == aliasOfDB0 }), err
}

// aliasMaster is Master for the alias, if the user has no database of that name.
func (t *topology) aliasMaster(ctx context.Context, user string) (resp.Master, error) {
	valid, err := t.aliasValid(ctx)
	if err != nil {
		return resp.Master{}, err
	}
	if !valid {
		return resp.Master{}, fmt.Errorf("database %q: %w", aliasOfDB0, atoll.ErrNotExist)
	}
	m, err := t.Master(ctx, user, "db0")
	m.Name = aliasOfDB0
	return m, err
}

// withAlias appends the alias to a list that has db0.
func (t *topology) withAlias(ctx context.Context, masters []resp.Master) ([]resp.Master, error) {
	i := slices.IndexFunc(masters, func(m resp.Master) bool { return m.Name == "db0" })
	if i < 0 {
		return masters, nil
	}
	valid, err := t.aliasValid(ctx)
	if valid {
		alias := masters[i]
		alias.Name = aliasOfDB0
		masters = append(masters, alias)
	}
	return masters, err
}
