package catalog

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// A gateway has a record for each volume that its plain NBD clients have open. The record has no
// lease, because a gateway that has lost its lease may still hold writes. It lies outside the
// catalog's keys, so no server watches it and no backup brings it back.
//
//	key    /atoll/volume-gateways/1/VOLUME/ID
//	value  JSON: volume, id, wire, started, and fenced if that is true
const volumeGatewayPrefix = "/atoll/volume-gateways/1/"

// maxVolumeGateways bounds the records that one call reads.
const maxVolumeGateways = 4096

// VolumeGateway records that a server may hold writes of plain NBD clients to a volume.
type VolumeGateway struct {
	Volume atoll.MediumID `json:"volume"`
	// ID is the id of the gateway's attachment at the volume's primary.
	ID atoll.UUID `json:"id"`
	// Wire and Started name one run of a server, across its sessions.
	Wire    string    `json:"wire"`
	Started time.Time `json:"started"`
	// Fenced forbids the gateway to use a new connection to a primary.
	Fenced bool `json:"fenced,omitempty"`
}

// RunsAt reports whether p is a session of the server that wrote the record.
func (g VolumeGateway) RunsAt(p Process) bool { return g.Wire == p.Wire && g.Started.Equal(p.Started) }

func (g VolumeGateway) key() string {
	return fmt.Sprintf("%s%v/%v", volumeGatewayPrefix, g.Volume, g.ID)
}

func (g VolumeGateway) put() []Op {
	value, _ := json.Marshal(g) // Encoding these types cannot fail.
	return []Op{{Key: g.key(), Value: value}}
}

// AddVolumeGateway stores a record, unless it exists.
func (c *Catalog) AddVolumeGateway(ctx context.Context, g VolumeGateway) error {
	return c.changeVolumeGateway(ctx, g, Txn{If: []Cmp{{Key: g.key()}}, Then: g.put()})
}

// FenceVolumeGateway marks a record as fenced, if it exists.
func (c *Catalog) FenceVolumeGateway(ctx context.Context, g VolumeGateway) error {
	g.Fenced = true
	return c.changeVolumeGateway(ctx, g, Txn{If: []Cmp{{Key: g.key(), Kind: IfExists}}, Then: g.put()})
}

// RemoveVolumeGateway deletes the record of a gateway whose writes can no longer reach the volume.
func (c *Catalog) RemoveVolumeGateway(ctx context.Context, g VolumeGateway) error {
	return c.changeVolumeGateway(ctx, g, Txn{Then: []Op{{Key: g.key(), Delete: true}}})
}

func (c *Catalog) changeVolumeGateway(ctx context.Context, g VolumeGateway, t Txn) error {
	ctx, done := bound(ctx)
	defer done()
	err := c.slots.do(ctx, func() error {
		_, err := c.kv.Txn(ctx, t)
		return err
	})
	if err != nil {
		return fmt.Errorf("update the record of gateway %s of volume %v: %w", g.Wire, g.Volume, err)
	}
	return nil
}

// VolumeGateways returns a volume's records by a linearizable read. With id 0 it returns the first
// 4,096 records of all volumes.
func (c *Catalog) VolumeGateways(ctx context.Context, id atoll.MediumID) ([]VolumeGateway, error) {
	ctx, done := bound(ctx)
	defer done()
	prefix := volumeGatewayPrefix
	if id != 0 {
		prefix += id.String() + "/"
	}
	records, _, err := c.kv.Range(ctx, prefix, "", maxVolumeGateways)
	if err != nil {
		return nil, fmt.Errorf("list the gateways of volume %v: %w", id, err)
	}
	list := make([]VolumeGateway, len(records))
	for i, r := range records {
		if err := json.Unmarshal(r.Value, &list[i]); err != nil {
			return nil, fmt.Errorf("decode %s: %v: %w", r.Key, err, atoll.ErrCorrupt)
		}
	}
	return list, nil
}
