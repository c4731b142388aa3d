package cli

import (
	"context"

	"google.golang.org/protobuf/proto"
)

// showReply makes one call and shows its reply: as JSON if that is the output format, or else with print.
func showReply[Q any, R proto.Message](ctx context.Context, a *App, call func(context.Context, Q) (R, error), request Q, print func(R)) error {
	reply, err := call(ctx, request)
	if err != nil {
		return err
	}
	return a.Show(reply, func() { print(reply) })
}
