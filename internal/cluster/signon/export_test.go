package signon

import "context"

// CheckAll asks about every user, whether it is due or not.
func (s *Service) CheckAll(ctx context.Context) error {
	p := s.cat.State().Overrides.Provider
	all, _, err := s.accounts(ctx)
	for i := 0; i < len(all) && err == nil; i++ {
		err = s.recheck(ctx, p, func() (*client, error) { return s.connect(ctx, p) }, &all[i])
	}
	return err
}
