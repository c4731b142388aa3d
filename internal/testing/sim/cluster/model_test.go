package cluster

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/anishathalye/porcupine"
)

// The model of every medium is a list of registers: blocks, keys or objects. Each write has a value of
// its own, from which its bytes follow. The value 0 means zeros, or absence.

// access is a read or write of one register.
type access struct {
	write     bool
	value     int64
	call, ret int64
}

// unknown is the return of a write that has failed. It may take effect at any later time, or never.
const unknown = math.MaxInt64

var register = porcupine.Model{
	Init: func() any { return int64(0) },
	Step: func(state, input, _ any) (bool, any) {
		a := input.(access)
		return a.write || a.value == state, a.value
	},
}

// linearizable reports whether a register could have had the history.
func linearizable(history []access) bool {
	lastRead := map[int64]int64{}
	for _, a := range history {
		if !a.write {
			lastRead[a.value] = max(lastRead[a.value], a.ret)
		}
	}
	var ops []porcupine.Operation
	for _, a := range history {
		if a.ret != unknown || lastRead[a.value] > a.call { // A failed write that nobody saw explains nothing.
			ops = append(ops, porcupine.Operation{Input: a, Call: a.call, Return: a.ret})
		}
	}
	return porcupine.CheckOperations(register, ops)
}

func describe(history []access) string {
	var text strings.Builder
	for _, a := range history {
		verb, ret := "read ", fmt.Sprint(a.ret)
		if a.write {
			verb = "write"
		}
		if a.ret == unknown {
			ret = "failed"
		}
		fmt.Fprintf(&text, "\n\t%s %d, events %d to %s", verb, a.value, a.call, ret)
	}
	return text.String()
}

// stampSize is the length of the unit that a value's bytes repeat: stampMagic, the register and the value.
const (
	stampSize  = 16
	stampMagic = "SIM!"
)

func stamp(key int, value int64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32([]byte(stampMagic), uint32(key)), uint64(value))
}

func encode(key int, value int64, size int) []byte {
	if value == 0 {
		return make([]byte, size)
	}
	data := bytes.Repeat(stamp(key, value), size/stampSize)
	if eighths := []int{0, 1, 0, 4, 8}[value%5]; eighths > 0 && len(data) > stampSize { // These values compress less, or not at all.
		var seed [32]byte
		copy(seed[:], data[:stampSize])
		_, _ = rand.NewChaCha8(seed).Read(data[stampSize:][:(len(data)-stampSize)*eighths/8])
	}
	return data
}

// garbage is the value of bytes that nobody wrote to their register. No history explains it.
const garbage = -1

func decode(key int, data []byte, size func(value int64) int) int64 {
	if len(data) < stampSize {
		return garbage
	}
	value := int64(binary.BigEndian.Uint64(data[8:]))
	if value < 0 || !bytes.Equal(data, encode(key, value, size(value))) {
		return garbage
	}
	return value
}

func TestModel(t *testing.T) {
	for name, tc := range map[string]struct {
		history []access
		legal   bool
	}{
		"concurrent":         {[]access{{true, 1, 1, 4}, {false, 0, 2, 3}, {false, 1, 5, 6}}, true},
		"late failed write":  {[]access{{true, 1, 1, unknown}, {false, 0, 2, 3}, {false, 1, 4, 5}}, true},
		"lost write":         {[]access{{true, 1, 1, 2}, {false, 0, 3, 4}}, false},
		"seen and then lost": {[]access{{true, 1, 1, unknown}, {false, 1, 2, 3}, {false, 0, 4, 5}}, false},
		"applied twice":      {[]access{{true, 1, 1, unknown}, {false, 1, 2, 3}, {true, 2, 4, 5}, {false, 1, 6, 7}}, false},
		"another's bytes":    {[]access{{true, 1, 1, 2}, {false, decode(0, encode(1, 1, itemSize(1)), itemSize), 3, 4}}, false},
		"truncated":          {[]access{{true, 1, 1, 2}, {false, decode(0, encode(0, 1, stampSize), itemSize), 3, 4}}, false},
	} {
		if linearizable(tc.history) != tc.legal {
			t.Errorf("%s: legal is %v", name, !tc.legal)
		}
	}
}
