// Package holes reads around the blocks that no replica can deliver, for copies and exports that go on past damage.
package holes
