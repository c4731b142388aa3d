package csi

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/base/atoll"
)

func TestAddUserWithDirectory(t *testing.T) {
	f := newFixture(t)
	name := f.user + "-new"
	for _, c := range []struct {
		request *atollv1.CreateUserRequest
		want    error
	}{
		{&atollv1.CreateUserRequest{Name: f.user, Directory: name}, atoll.ErrExist},
		{&atollv1.CreateUserRequest{Name: name, Directory: f.user}, atoll.ErrInvalid},
		{&atollv1.CreateUserRequest{Name: name, Directory: name, Admin: true}, atoll.ErrInvalid},
		{&atollv1.CreateUserRequest{Name: name, Directory: name + "/"}, atoll.ErrInvalid},
		{&atollv1.CreateUserRequest{Name: "a/b", Directory: name}, atoll.ErrInvalid},
		{&atollv1.CreateUserRequest{Name: name, Directory: atoll.MiMeiDir}, atoll.ErrDenied},
	} {
		if _, err := root.Users.CreateUser(f.ctx, c.request); !errors.Is(err, c.want) {
			t.Errorf("%v: got %v, want %v", c.request, err, c.want)
		}
	}
	_, err := root.Names.GetEntry(f.ctx, &atollv1.GetEntryRequest{Path: name})
	equal(t, "a refusal makes no directory", errors.Is(err, atoll.ErrNotExist), true)
	_, err = root.Users.UpdateUser(f.ctx, &atollv1.UpdateUserRequest{Name: f.user, Admin: new(true)})
	equal(t, "it cannot become an administrator", errors.Is(err, atoll.ErrInvalid), true)

	login := "http://" + strings.TrimPrefix(serverAddress, "http://") + "/mimei/Login"
	response := must(http.Post(login, "application/json", strings.NewReader(`["`+f.user+`","secret"]`)))(t)
	defer response.Body.Close()
	if text := string(must(io.ReadAll(response.Body))(t)); strings.Contains(text, "sid") || response.StatusCode == http.StatusNotFound {
		t.Errorf("login to MiMei: %s: %s", response.Status, text)
	}
}
