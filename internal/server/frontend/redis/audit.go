package redis

import (
	"context"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/catalog"
)

// noteReplaced implements resp.Options.Replaced.
func (s *Frontend) noteReplaced(user, addr, name, how string) {
	ctx := api.WithOrigin(context.Background(), api.Origin{User: accountOf(user), Address: addr})
	s.env.Events.Note(ctx, catalog.Event{Kind: "call", Text: how, Object: request(user, name).Name, MediumKind: catalog.KindDB})
}

// noteImport records an import that has begun to change a database.
func (s *Frontend) noteImport(ctx context.Context, name string, overwrite bool, failure error) {
	text := "import into database"
	if overwrite {
		text = "overwrite database by an import"
	}
	if failure != nil {
		text += " failed"
	}
	s.env.Events.Note(ctx, catalog.Event{Kind: "call", Text: text, Object: name, MediumKind: catalog.KindDB})
}
