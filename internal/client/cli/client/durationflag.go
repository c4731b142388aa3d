package client

import (
	"errors"
	"time"

	"github.com/spf13/pflag"

	"github.com/atollstore/atoll/internal/base/atoll"
)

// DurationVar is pflag's DurationVar with atoll.ParseDuration, which also knows days and weeks.
func DurationVar(flags *pflag.FlagSet, p *time.Duration, name string, byDefault time.Duration, usage string) {
	*p = byDefault
	flags.Var((*durationValue)(p), name, usage)
}

type durationValue time.Duration

// Set implements pflag.Value.
func (v *durationValue) Set(text string) error {
	d, err := atoll.ParseDuration(text)
	if err != nil {
		return errors.New(errorText(err)) // pflag says "invalid argument" itself
	}
	*v = durationValue(d)
	return nil
}

// String implements pflag.Value. Help prints every default except "0", which here means that the flag is unset.
func (v *durationValue) String() string {
	if *v == 0 {
		return "0"
	}
	return time.Duration(*v).String()
}

// Type implements pflag.Value.
func (*durationValue) Type() string { return "duration" }
