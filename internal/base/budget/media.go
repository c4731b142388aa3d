package budget

// mediumBytes allows for a small file system or database that is open, with the stacks of its goroutines.
const mediumBytes = 1 << 20

// mountBytes allows for what a busy mount has however small its parts of the shares are: its holder, the buffers of its
// readers, and the floors of its journal, windows and memtables.
const mountBytes = 12 << 20

// MaxMounts returns how many mounts may be served at once.
func (p *Pool) MaxMounts() int { return int(usable(max(p.memory, MinMemory)) / mountBytes) }

// MaxMedia returns how many media may be open before unused ones have to close.
func (p *Pool) MaxMedia() int { return int(usable(max(p.memory, MinMemory)) * 3 / 4 / mediumBytes) }

// Short reports whether memory outside the shares has displaced the caches, and lowers the limits of requests.
func (p *Pool) Short() bool {
	return p.memory >= MinMemory && p.other.Load() > p.usable*3/4 && !p.oversized()
}
