package db

import (
	"errors"
	"fmt"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// What commands answer when their input does not fit the data.
var (
	// ErrType says that the key holds another type.
	ErrType = fmt.Errorf("key holds another type: %w", atoll.ErrInvalid)
	// ErrNotInteger says that a value is no integer of 64 bits.
	ErrNotInteger = fmt.Errorf("value is not an integer: %w", atoll.ErrInvalid)
	// ErrNotFloat says that a value is no number.
	ErrNotFloat = fmt.Errorf("value is not a number: %w", atoll.ErrInvalid)
	// ErrOverflow says that a result would not fit its type; nothing was changed.
	ErrOverflow = fmt.Errorf("result is out of range: %w", atoll.ErrInvalid)
	// ErrIndex says that a list has no such index.
	ErrIndex = fmt.Errorf("index is out of range: %w", atoll.ErrInvalid)
	// ErrNoKey says that a key does not exist where one is needed.
	ErrNoKey = fmt.Errorf("no such key: %w", atoll.ErrNotExist)
	// ErrTxTimeout says that a transaction took longer than it may; it was rolled back.
	ErrTxTimeout = fmt.Errorf("transaction rolled back after its time: %w", atoll.ErrTimeout)
	// ErrTxDone says that a transaction is committed or rolled back already.
	ErrTxDone = errors.New("transaction has ended")
)
