package server

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/apitest"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/atollv1/atollv1connect"
	"github.com/atollstore/atoll/internal/api/dbtransfer"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/server/clienttest"
	"github.com/atollstore/atoll/internal/server/virtualtest"
)

func allEvents(t *testing.T, s *Server) []catalog.Event {
	events, _, err := s.cat.Events(t.Context(), "")
	clienttest.NoError(t, err)
	return events
}

// This test covers new calls by itself. internal/api.TestEveryChangeIsNoted shows that they get this far.
func TestEveryChangeBecomesAnEvent(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		s := start(t, testConfig(t, testDir(t)), Options{})
		empty := func(d protoreflect.MessageDescriptor) any {
			typ, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
			clienttest.NoError(t, err)
			return typ.New().Interface()
		}
		// With an empty response, these have changed nothing.
		idle := []string{"CreateVersion", "PurgeTrash", "FinalizeUpgrade", "ResumeDeletion"}
		var missing []string
		services := atollv1.File_atoll_proto.Services()
		for i := range services.Len() {
			for methods, j := services.Get(i).Methods(), 0; j < methods.Len(); j++ {
				m := methods.Get(j)
				if name := string(m.Name()); api.Audited(name) && !slices.Contains(idle, name) {
					ctx, audit := api.BeginAudit(api.WithOrigin(t.Context(), api.Origin{User: "alice", Address: name}), s.control.Auditor, empty(m.Input()))
					audit.Ended(ctx, empty(m.Output()), nil)
					missing = append(missing, name, "failed "+name)
					ctx = api.WithOrigin(ctx, api.Origin{User: "alice", Address: "failed " + name})
					audit.Ended(ctx, nil, context.Canceled)
				}
			}
		}
		defer func() { t.Log("calls without an event:", missing) }()
		eventually(t, "each call has an event", func() bool {
			for _, e := range allEvents(t, s) {
				missing = slices.DeleteFunc(missing, func(name string) bool { return e.Address == name && e.Actor == "alice" && e.Text != "" })
			}
			return len(missing) == 0
		})
	})
}

func TestRefusalsDoNotSilenceTheLog(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		const refusals = 600
		s, ctx, ok := start(t, testConfig(t, testDir(t)), Options{}), t.Context(), succeeds(t)
		root := clienttest.API(t, s)
		ok(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "bob"}))
		refuse := func(n int) {
			for range n {
				if status, _ := clienttest.Send(t, s, "", "POST", atollv1connect.VolumeServiceListVolumesProcedure, "{}"); status != http.StatusUnauthorized {
					t.Fatalf("a call without a login gets %d", status)
				}
			}
		}
		refuse(refusals - 100)
		names := strings.Fields("a b c d e")
		for _, name := range names {
			ok(root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: name, SizeBytes: 1 << 20}))
			refuse(10)
			ok(root.Names.SetGrant(ctx, &atollv1.SetGrantRequest{Path: name, User: "bob", Access: "read"}))
			refuse(10)
			ok(root.Volumes.DeleteVolume(ctx, &atollv1.DeleteVolumeRequest{Name: name, Now: true}))
		}
		for _, name := range names {
			wantEventBy(t, s, "grant read access to user bob", name, "root", api.LocalAddress)
			wantEventBy(t, s, "delete volume permanently", name, "root", api.LocalAddress)
		}
		clienttest.NoError(t, s.events.Drain()) // It ends the counts before their minute is over.
		var events int
		eventually(t, "every refusal is counted", func() bool {
			all, counted := slices.DeleteFunc(allEvents(t, s), func(e catalog.Event) bool { return e.Class != catalog.RefusalEvents }), 0
			for _, e := range all {
				n := 1
				_, _ = fmt.Sscanf(e.Text[strings.LastIndexByte(e.Text, '(')+1:], "%d times)", &n) // A single one has no number.
				counted += n
			}
			events = len(all)
			return counted == refusals
		})
		if events > 5 {
			t.Errorf("%d refusals have left %d events", refusals, events)
		}
	})
}

func TestEventsSayHowRightsChange(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		const secret = "hidden-word"
		primary, gateway := startAudited(t)
		root, ctx, ok := clienttest.API(t, gateway), t.Context(), succeeds(t)
		want := func(text, object string) { t.Helper(); clienttest.WantEvent(t, primary, text, object, "root") }
		ok(root.Users.CreateUser(ctx, &atollv1.CreateUserRequest{Name: "carol", Password: secret, Admin: true}))
		want("create user as an administrator", "carol")
		ok(root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "alice", Admin: new(true)}))
		want("make user an administrator", "alice")
		ok(root.Users.UpdateUser(ctx, &atollv1.UpdateUserRequest{Name: "alice", Admin: new(false), Password: new(secret)}))
		want("make user no administrator; set a new password of user", "alice")
		ok(root.S3.CreateAccessKey(ctx, &atollv1.CreateAccessKeyRequest{User: "alice", ReadOnly: true, ImportId: "shop", ImportSecret: secret}))
		want("import access key of user alice, read-only", "shop")
		ok(root.S3.RevokeAccessKey(ctx, &atollv1.RevokeAccessKeyRequest{Id: "shop"}))
		want("revoke access key", "shop")
		ok(root.Names.MakeDirectory(ctx, &atollv1.MakeDirectoryRequest{Path: "dir"}))
		ok(root.Names.ChangeOwner(ctx, &atollv1.ChangeOwnerRequest{Path: "dir", Owner: "alice"}))
		want("change owner to alice", "dir")
		ok(root.ConsoleCode(ctx))
		want("create a login code for the console", "")
		ok(apitest.Collect(api.Messages(clienttest.API(t, primary).Members.BackupCluster(ctx, &atollv1.BackupClusterRequest{}))))
		want("backup cluster", "")

		for text, request := range map[string]any{
			"make user an administrator":     &atollv1.UpdateUserRequest{Name: "x", Admin: new(true)},
			"grant write access to user bob": &atollv1.SetGrantRequest{Path: "x", User: "bob", Access: "write"},
			"change owner to bob":            &atollv1.ChangeOwnerRequest{Path: "x", Owner: "bob"},
			"delete medium permanently":      &atollv1.DeleteVolumeRequest{Name: "x", Now: true},
			"revoke access key":              &atollv1.RevokeAccessKeyRequest{Id: "x"},
			"revoke token":                   &atollv1.RevokeTokenRequest{Id: secret},
		} {
			interrupted, audit := api.BeginAudit(api.WithOrigin(ctx, api.Origin{User: "root", Address: api.LocalAddress}), primary.control.Auditor, request)
			object := "x"
			switch request.(type) {
			case *atollv1.RevokeAccessKeyRequest:
				api.NoteKind(interrupted, object, "access key")
			case *atollv1.RevokeTokenRequest:
				object = ""
			}
			audit.Ended(interrupted, nil, context.Canceled)
			want(text+" failed, and may have taken effect", object)
		}
		if e := clienttest.WantEvent(t, primary, "make user an administrator", "alice", "root"); e.Topic != "update user" {
			t.Errorf("%+v has the wrong topic", e)
		}

		// A stopping server records its last changes.
		ok(root.Users.DeleteUser(ctx, &atollv1.DeleteUserRequest{Name: "carol"}))
		mustStop(t, gateway)
		want("delete user", "carol")
		if all := fmt.Sprint(allEvents(t, primary)); strings.Contains(all, secret) {
			t.Errorf("a secret is in %s", all)
		}
	})
}

func TestReplacedDataLeavesEvents(t *testing.T) {
	t.Parallel()
	virtualtest.Run(t, func(t *testing.T) {
		primary, gateway := startAudited(t)
		root, ctx := clienttest.API(t, primary), t.Context()
		want := func(text, object string) { t.Helper(); clienttest.WantEvent(t, primary, text, object, "alice") }
		succeeds(t)(root.Volumes.CreateVolume(ctx, &atollv1.CreateVolumeRequest{Name: "files", Kind: "fs", Owner: "alice"}))
		for i, at := range []*Server{primary, gateway} { // The gateway forwards its requests.
			if status, body := clienttest.Send(t, at, "alice", "PATCH", fmt.Sprint("/fs/files:/?trash&days=", i+1), ""); status != http.StatusOK {
				t.Fatal(status, body)
			}
			want(fmt.Sprintf("keep deleted files of file system for %dd", i+1), "files")

			name := fmt.Sprint("alice/db", i)
			writer, swapper := clienttest.DialRedis(t, primary), clienttest.DialRedis(t, at)
			writer.Want("+OK", "AUTH alice a")
			swapper.Want("+OK", "AUTH alice a")
			for _, number := range []int{9, i} {
				writer.Want("+OK", fmt.Sprint("SELECT ", number))
				writer.Want("+OK", "SET k v")
			}
			swapper.Want("+OK", fmt.Sprint("SWAPDB 9 ", i))
			wantEventBy(t, primary, "swap database with number 9", name, "alice", swapper.LocalAddr().String())

			overwriteDatabase(t, at, name)
			want("overwrite database by an import", name)

			overwriteDatabase(t, at, name)
			list, err := at.control.Versions.ListVersions(t.Context(), &atollv1.ListVersionsRequest{Name: name})
			clienttest.NoError(t, err)
			saved := list.Versions[len(list.Versions)-1]
			if saved.Memo != "before an import" {
				t.Errorf("the overwritten keys were not saved: %v", list)
			}
			succeeds(t)(at.control.Versions.RestoreVersion(t.Context(), &atollv1.RestoreVersionRequest{Name: fmt.Sprint(name, "@", saved.Number)}))
		}
	})
}

// overwriteDatabase imports one key as alice.
func overwriteDatabase(t *testing.T, s *Server, name string) {
	conn, err := virtualtest.Dial("tcp", s.APIAddr())
	clienttest.NoError(t, err)
	defer conn.Close()
	r, err := http.NewRequestWithContext(t.Context(), "GET", "http://"+s.APIAddr()+dbtransfer.Request{Name: name, Number: -1, Overwrite: true}.Address(), nil)
	clienttest.NoError(t, err)
	r.Header = http.Header{"Connection": {"Upgrade"}, "Upgrade": {dbtransfer.ImportProtocol}}
	r.SetBasicAuth("alice", "a")
	clienttest.NoError(t, r.Write(conn))
	resp, err := http.ReadResponse(bufio.NewReader(conn), r)
	clienttest.NoError(t, err)
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusSwitchingProtocols {
		t.Fatalf("the import gets %s", resp.Status)
	}
	transfer := dbtransfer.NewConn(conn, time.Minute)
	clienttest.NoError(t, transfer.BeginFile("keys.aof"))
	succeeds(t)(io.WriteString(transfer, "*3\r\n$3\r\nSET\r\n$1\r\nn\r\n$1\r\nv\r\n"))
	clienttest.NoError(t, transfer.End())
	succeeds(t)(transfer.Outcome())
}
