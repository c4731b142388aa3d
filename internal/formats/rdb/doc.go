// Package rdb reads and writes Redis's formats for data at rest: RDB files, the payloads of DUMP,
// and append-only files with their manifests. It knows nothing of databases.
//
// A Reader takes RDB versions 1 to 14 (up to Redis 8.8) and Valkey's version 80, in every
// encoding, and turns them into a sequence of Items. A Writer produces version 10, which Redis 7.0
// and later and Valkey load, in the plainest encoding of each type. Hash fields that expire need
// version 12 (Redis 7.4) or Valkey's version 80.
//
// # Format
//
//	file    = ("REDIS" version:4 | "VALKEY" version:3) record… 0xff crc:8
//	record  = opcode operands | [0xfc expiry:8] type:1 key:string value
//	payload = type:1 value version:2 crc:8
//	length  = 00 n:6 | 01 n:14 | 0x80 n:32 | 0x81 n:64       in bits, big-endian
//	string  = length bytes | 0xc0 int:1 | 0xc1 int:2 | 0xc2 int:4
//	        | 0xc3 packed:length size:length lzf
//
// Numbers other than lengths and stream ids are little-endian. The checksum is CRC-64 with Jones's
// polynomial over all that precedes it; a file that has zero there was written without one.
// value.go has the layout of each type, packed.go that of the containers inside strings, and
// stream.go that of streams.
//
// # What a Reader promises
//
//   - Memory grows with the bytes that have arrived, never with a length that was announced.
//   - It holds one element at a time, however large its key is. The value of a string key passes
//     in parts.
//   - Nothing that holds users' data is skipped: it becomes an Item or an error.
//
// The checksum comes last, so a consumer must be able to discard what it was given.
package rdb
