//go:build linux

package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/retry"
)

// attachmentPoll is how often a node checks whether another has reconnected.
const attachmentPoll = 250 * time.Millisecond

// describe asks the volume's primary, which alone knows who is connected.
func (s *Service) describe(ctx context.Context, v *volume) (*atollv1.Volume, error) {
	described, err := s.o.Cluster.API.Volumes.GetVolume(ctx, &atollv1.GetVolumeRequest{Name: v.Name, Open: true})
	if err == nil && described.Id != v.ID {
		return nil, fmt.Errorf("volume %s was replaced by another of that name: %w", v.Name, atoll.ErrConflict)
	}
	return described, err
}

// awaitOtherNodes returns when no other node has the volume attached. It refuses if one is
// connected, and fences one that stays disconnected from the same primary for FenceAfter.
//
// The wait only protects a healthy node that is reconnecting. Safety does not depend on it: the
// primary admits one exclusive attachment, and serves no request of a fenced one.
func (s *Service) awaitOtherNodes(ctx context.Context, v *volume) error {
	type absence struct {
		attachment string
		epoch      uint64 // epoch identifies the primary.
	}
	var watched absence
	var since time.Time
	for {
		described, err := s.describe(ctx, v)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(described.Attachments, func(a *atollv1.Attachment) bool { return a.Host == s.o.NodeID })
		if len(others) == 0 {
			return nil
		}
		if i := slices.IndexFunc(others, (*atollv1.Attachment).GetConnected); i >= 0 {
			return fmt.Errorf("it is in use on node %s; if that node hangs, run %q: %w",
				others[i].Host, "atoll volume fence "+v.Name+" --host "+others[i].Host, atoll.ErrBusy)
		}
		if now := (absence{others[0].Id, described.Epoch}); now != watched {
			watched, since = now, time.Now()
		}
		if time.Since(since) < s.o.FenceAfter {
			err = retry.Sleep(ctx, attachmentPoll)
		} else if err = s.fence(ctx, v, watched.attachment); err == nil {
			s.o.Log.Warn("lost node fenced", "volume", v.ID, "name", v.Name, "node", others[0].Host)
		}
		if err != nil {
			return err
		}
	}
}

func (s *Service) fence(ctx context.Context, v *volume, attachment string) error {
	_, err := s.o.Cluster.API.Volumes.FenceVolume(ctx, &atollv1.FenceVolumeRequest{Name: v.Name, Id: attachment})
	return err
}

// attachment returns this node's attachment as the primary sees it, nil if that was fenced.
func (s *Service) attachment(ctx context.Context, v *volume) (*atollv1.Attachment, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	described, err := s.describe(ctx, v)
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(described.Attachments, func(a *atollv1.Attachment) bool { return a.Id == v.Attachment }); i >= 0 {
		return described.Attachments[i], nil
	}
	return nil, nil
}

// fenced reports whether the volume's device is known to be fenced.
func (s *Service) fenced(ctx context.Context, v *volume) bool {
	if v.Attachment == "" {
		return false
	}
	a, err := s.attachment(ctx, v)
	return err == nil && a == nil
}

// dropAttachment removes the record that a killed helper has left at the primary. If that fails,
// the next node to stage the volume fences it.
func (s *Service) dropAttachment(ctx context.Context, v *volume) {
	if v.shared() {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), askTimeout)
	defer cancel()
	described, err := s.describe(ctx, v)
	for _, a := range described.GetAttachments() {
		if a.Host == s.o.NodeID && (a.Id == v.Attachment || !a.Connected) {
			err = errors.Join(err, s.fence(ctx, v, a.Id))
		}
	}
	if err != nil && !errors.Is(err, atoll.ErrNotExist) {
		s.o.Log.Warn("volume may still count as attached", "volume", v.ID, "name", v.Name, "err", err)
	}
}
