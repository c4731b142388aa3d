package remote

// cursor returns ascending, disjoint extents, and an empty one at their end and ever after.
type cursor func() (extent, error)

func sliceCursor(list ...extent) cursor {
	return func() (e extent, _ error) {
		if len(list) > 0 {
			e, list = list[0], list[1:]
		}
		return e, nil
	}
}

// each calls fn for the remaining extents.
func (c cursor) each(fn func(extent) error) error {
	for {
		e, err := c()
		if err != nil || e.count == 0 {
			return err
		}
		if err := fn(e); err != nil {
			return err
		}
	}
}

// filter returns the extents that keep accepts. keep may modify them.
func (c cursor) filter(keep func(*extent) bool) cursor {
	var e extent // e is declared here so that it is allocated once.
	return func() (_ extent, err error) {
		for {
			if e, err = c(); err != nil || e.count == 0 || keep(&e) {
				return e, err
			}
		}
	}
}

func (c cursor) withoutHoles() cursor { return c.filter(func(e *extent) bool { return !e.hole() }) }

// overlay returns the extents of upper, and the parts of lower's that those do not cover.
func overlay(upper, lower cursor) cursor {
	var up, low extent
	var covered uint64 // All pages below covered have been returned.
	return func() (_ extent, err error) {
		if up.count == 0 {
			if up, err = upper(); err != nil {
				return extent{}, err
			}
		}
		for low.count == 0 || low.end() <= covered {
			if low, err = lower(); err != nil {
				return extent{}, err
			}
			if low.count == 0 {
				break
			}
		}
		if low.count > 0 && low.page < covered {
			low.cut(covered - low.page)
		}
		switch {
		case up.count == 0:
			return low.cut(low.count), nil
		case low.count > 0 && low.page < up.page:
			return low.cut(up.page - low.page), nil
		}
		covered = up.end()
		return up.cut(up.count), nil
	}
}
