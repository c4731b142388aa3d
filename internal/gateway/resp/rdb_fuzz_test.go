package resp

import (
	"bytes"
	"context"
	"encoding/binary"
	"hash/crc64"
	"os"
	"testing"

	"github.com/atollstore/atoll/internal/formats/rdb"
	"github.com/atollstore/atoll/internal/medium/db"
)

// A value that RESTORE accepts leaves the database consistent, and DUMP's payload of it is accepted too.
func FuzzRestoreRedisPayload(f *testing.F) {
	file, err := os.ReadFile("../../formats/rdb/testdata/redis-7.0.rdb")
	if err != nil {
		f.Fatal(err)
	}
	for _, value := range valuesIn(f, file) {
		f.Add(value)
	}
	f.Add([]byte("\x18\x00\x00\x00\x00\x00\x04\x00\x00\x02\x01\x01a\x011\x00\x01b\x012")) // This is a hash whose field a expires.
	d, err := db.OpenMemory(db.Options{})
	if err != nil {
		f.Fatal(err)
	}
	f.Cleanup(func() { _ = d.Close(context.Background()) })
	table, key := crc64.MakeTable(0x95ac9329ac4bc9b5), []byte("k")
	f.Fuzz(func(t *testing.T, value []byte) {
		p := append(value[:len(value):len(value)], 14, 0)
		_, _, put, err := unpackRedis(false, binary.LittleEndian.AppendUint64(p, ^crc64.Update(^uint64(0), table, p)), func(int) {})
		if err != nil {
			return
		}
		err = d.Update(t.Context(), func(tx *db.Tx) (err error) {
			tx.Del(db.None, key)
			if put(tx, key); !tx.Exists(db.None, key) { // All fields of the hash had expired.
				return nil
			}
			if p, err = payloadOf(tx, false, key); err == nil {
				_, _, _, err = unpackRedis(false, p, func(int) {})
			}
			return err
		})
		if err == nil {
			err = d.Check(t.Context())
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}

// valuesIn returns the type byte and the value of each key of a file, whose names are short.
func valuesIn(f *testing.F, file []byte) (values [][]byte) {
	r := rdb.NewReader(bytes.NewReader(file))
	var typ byte
	var from int64
	err := r.Snapshot(func(it *rdb.Item) error {
		if it.Kind == rdb.Key {
			from = r.Offset()
			typ = file[from-int64(len(it.Name))-2]
		} else if it.Kind == rdb.EndKey {
			values = append(values, append([]byte{typ}, file[from:r.Offset()]...))
		}
		return nil
	})
	if err != nil {
		f.Fatal(err)
	}
	return values
}
