package cli

import (
	"testing"
)

func TestUserOfQuotaIsALoginOrANumber(t *testing.T) {
	for value, want := range map[string][2]string{"alice": {"alice", ""}, "1000": {"", "1000"}} {
		root := New(&App{}, "test")
		cmd, args, err := root.Find([]string{"--user", value, "fs", "quota", "photos:/"})
		if err == nil {
			err = cmd.ParseFlags(args)
		}
		if err != nil {
			t.Fatal(err)
		}
		if got := [2]string{root.PersistentFlags().Lookup("user").Value.String(), cmd.Flags().Lookup("uid").Value.String()}; got != want {
			t.Errorf("--user %s gives the login and the Unix user %q, want %q", value, got, want)
		}
	}
}
