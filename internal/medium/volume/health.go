package volume

// Err returns why the volume takes no more writes until it is opened again, or nil.
func (v *Volume) Err() error {
	if v.wb == nil || v.closed.Load() {
		return nil
	}
	v.wb.mu.Lock()
	defer v.wb.mu.Unlock()
	return v.wb.fatal
}

// Backlog reports whether the volume has work that users depend on: acknowledged pages
// that are not in the log, or uncertain ones. progress changes when that work advances.
func (v *Volume) Backlog() (waiting bool, progress uint64) {
	if w := v.wb; w != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		if w.held() > 0 {
			return true, w.done
		}
	}
	return v.uncertain.some.Load(), uint64(v.stats.checkpoints.Load())
}
