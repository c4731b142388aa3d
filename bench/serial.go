package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/exp/trace"
	"golang.org/x/sync/errgroup"
)

const (
	// redisLoop is a function that only one goroutine runs at a time, though not always the same. It counts as a mutex.
	redisLoop = "resp.(*loop).lead"
	// connectionMutex has one instance for each connection between servers, which also has a goroutine that sends.
	connectionMutex = "wire s.writing"
	// clientMutex has one instance for each Redis client, so it limits no server.
	clientMutex = "resp w.mu"
)

// serialPart is work that only one core can do at a time: that of one goroutine, or that under one mutex.
type serialPart struct {
	name  string
	share float64 // share is its part of the process's processor time.
}

// serialParts holds a process's goroutines and mutexes, the busiest first.
type serialParts struct{ goroutines, locks []serialPart }

// sampleSerialParts profiles a server. The execution trace that runs beside the profile names each sample's goroutine.
func (c *cluster) sampleSerialParts(ctx context.Context, during time.Duration) (events []byte, err error) {
	var group errgroup.Group
	group.Go(func() error {
		_, err := c.debugFile(ctx, "profile", during)
		return err
	})
	events, err = c.debugFile(ctx, "trace", during)
	return events, errors.Join(err, group.Wait())
}

// debugFile has a server record a profile or a trace for whole seconds.
func (c *cluster) debugFile(ctx context.Context, kind string, during time.Duration) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, during+time.Minute)
	defer cancel()
	resp, err := c.client.Get(ctx, fmt.Sprintf("/debug/pprof/%s?seconds=%.0f", kind, max(during.Seconds(), 1)))
	if err != nil {
		return nil, fmt.Errorf("take a %s: %w", kind, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("take a %s: %s", kind, resp.Status)
	}
	return io.ReadAll(resp.Body)
}

// readSerialParts counts the samples in a trace. Without locks it counts only goroutines.
func readSerialParts(events []byte, locks *heldLocks) (parts serialParts, err error) {
	reader, err := trace.NewReader(bytes.NewReader(events))
	if err != nil {
		return parts, fmt.Errorf("read a trace: %w", err)
	}
	var total float64
	goroutines, mutexes, senders := map[trace.GoID]serialPart{}, map[string]serialPart{}, map[trace.GoID]serialPart{}
	for {
		event, err := reader.ReadEvent()
		if err == io.EOF {
			mutexes[connectionMutex] = serialPart{connectionMutex, ofOneConnection(busiestFirst(senders, 1))}
			return serialParts{busiestFirst(goroutines, total), busiestFirst(mutexes, total)}, nil
		} else if err != nil {
			return parts, fmt.Errorf("read a trace: %w", err)
		}
		if event.Kind() != trace.EventStackSample {
			continue
		}
		total++
		root, held := "", map[string]bool{}
		for frame := range event.Stack().Frames() {
			if strings.HasPrefix(frame.Func, modulePath) {
				root = path.Base(frame.Func)
			}
			if root == redisLoop {
				held[redisLoop] = true
			}
			if locks != nil {
				for _, name := range locks.at(frame.File, int(frame.Line)) {
					held[name] = true
				}
			}
		}
		delete(held, clientMutex)
		if root == "" { // The garbage collector and the scheduler spread over all cores.
			continue
		}
		goroutines[event.Goroutine()] = serialPart{root, goroutines[event.Goroutine()].share + 1}
		for name := range held {
			mutexes[name] = serialPart{name, mutexes[name].share + 1}
		}
		if held[connectionMutex] {
			senders[event.Goroutine()] = serialPart{root, senders[event.Goroutine()].share + 1}
		}
	}
}

// ofOneConnection adds up what the holders of connectionMutex may have done on the busiest connection.
// Goroutines that run the same function as its busiest holder belong to other connections.
func ofOneConnection(holders []serialPart) (sum float64) {
	for i, h := range holders {
		if i == 0 || h.name != holders[0].name {
			sum += h.share
		}
	}
	return sum
}

func busiestFirst[K comparable](samples map[K]serialPart, total float64) []serialPart {
	parts := slices.SortedFunc(maps.Values(samples), func(a, b serialPart) int { return cmp.Compare(b.share, a.share) })
	for i := range parts {
		parts[i].share /= max(total, 1)
	}
	return parts
}
