// Command app is a program in a module of its own that uses the SDK.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"

	"github.com/atollstore/atoll"
)

func main() {
	if err := run(context.Background(), os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, server string) error {
	c, err := atoll.Dial(ctx, atoll.Options{Server: server})
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.Create(ctx, "disk", 1<<20, nil); err != nil {
		return err
	}
	disk, err := c.Open(ctx, "disk")
	if err != nil {
		return err
	}
	_, err = disk.WriteAt([]byte("first"), 0)
	if err := errors.Join(err, disk.Flush(ctx), disk.Close()); err != nil {
		return err
	}
	version, err := c.Backup(ctx, "disk", "one", nil)
	if err != nil {
		return err
	}
	old, err := c.Open(ctx, version.String())
	if err != nil {
		return err
	}
	defer old.Close()
	text := make([]byte, 5)
	if _, err := old.ReadAt(text, 0); err != nil {
		return err
	}
	fmt.Printf("%s holds %s\n", version, text)
	return nil
}
