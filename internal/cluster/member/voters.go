package member

import "context"

// Voters lists the servers whose etcd members vote. There are none with an external etcd.
func (s *Membership) Voters(ctx context.Context) (ids []string, err error) {
	if len(s.cfg.Etcd) > 0 {
		return nil, nil
	}
	r, err := s.ListControllers(ctx, nil)
	for _, c := range r.GetControllers() {
		if !c.Learner {
			ids = append(ids, c.Id)
		}
	}
	return ids, err
}
