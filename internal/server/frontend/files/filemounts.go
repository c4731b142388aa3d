package files

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/atollstore/atoll/internal/api"
	"github.com/atollstore/atoll/internal/api/atollv1"
	"github.com/atollstore/atoll/internal/api/files"
	"github.com/atollstore/atoll/internal/base/atoll"
	"github.com/atollstore/atoll/internal/base/await"
	"github.com/atollstore/atoll/internal/base/crypt"
	"github.com/atollstore/atoll/internal/base/host"
	"github.com/atollstore/atoll/internal/catalog"
	"github.com/atollstore/atoll/internal/cluster/auth"
	"github.com/atollstore/atoll/internal/gateway/fuse"
	"github.com/atollstore/atoll/internal/medium"
	"github.com/atollstore/atoll/internal/medium/fs"
	"github.com/atollstore/atoll/internal/primary/mediaset"
	"github.com/atollstore/atoll/internal/primary/naming"
	"github.com/atollstore/atoll/internal/primary/route"
	"github.com/atollstore/atoll/internal/server/frontend"
)

// Mounts of file systems are served in this process, which owns the file systems.
// They are noted in the data directory. A mount pauses when its server stops or crashes, or
// its file system moves, and resumes (resume.go). If it cannot, as after a restore, it is made
// again. Until then the old one stays in the tree and gives errors, so that no program writes to
// the directory below.

const (
	mountsFile = "mounts.json"
	// mountWait bounds the wait for a mount that is listed already, and mountRetry is the time between tries.
	mountWait  = 30 * time.Second
	mountRetry = 2 * time.Second
	// answerWait is how long a mount that is there may take to show that it is served.
	answerWait = 5 * time.Second
	// drainWait is how long mounts of other machines may take to pause when this server stops.
	drainWait = 15 * time.Second
	// mountedHere is the state of a mount whose file system this server has open.
	mountedHere = "mounted"
)

// mountRecord is a mount as it was asked for.
type mountRecord struct {
	Name     string `json:"name"` // NAME or NAME@VERSION
	Path     string `json:"path,omitempty"`
	Dir      string `json:"dir"`
	ReadOnly bool   `json:"readOnly,omitempty"`
	Flags    string `json:"flags,omitempty"` // as mount(8) calls them
}

// flags are those of mount(2); the words were checked when they came.
func (r *mountRecord) flags() uintptr {
	all, _ := fuse.ParseFlags(r.Flags)
	return all
}

// fileMount is a mount that is there, or to be made again.
type fileMount struct {
	mountRecord               // Path, ReadOnly and Flags are guarded by mu
	end         chan struct{} // closed when it is to be made no more
	once        sync.Once     // who closes end
	keep        bool          // set before that: the next start of the server makes it again
	listed      chan struct{} // listed is closed when the stored list has the mount, so that it outlasts the server.
	over        chan struct{} // closed when its goroutine has ended
	left        *fuse.Paused  // set before that: it is for the next start

	mu     sync.Mutex
	now    *fuse.Mount // nil while there is none
	state  string
	paused bool
	sealed string        // The list has this instead of Path, unless it is empty.
	news   chan struct{} // closed when these change
}

// finish has a mount end: for good, or with keep until the server starts again.
func (m *fileMount) finish(keep bool) {
	m.once.Do(func() {
		m.keep = keep
		close(m.end)
	})
}

// Config are the settings of the gateways of file systems.
type Config struct {
	Dir  string // where the list of mounts is kept
	Demo bool   // the server never starts again
	// Origins are those of the web pages that may use the HTTP gateway.
	Origins []string
	// Keys are the cluster keys, nil if the server has none.
	Keys *crypt.Keyring
	// Holder returns a command that calls fuse.RunHolder. Without it mounts end with the server.
	Holder func(dir string) *exec.Cmd
	// Kernel and Hostname are set only for a simulated machine.
	Kernel   fuse.Kernel
	Hostname string
}

// Mounts are the mounts of this server. As a frontend it also serves files over HTTP.
type Mounts struct {
	opts Config

	// Set by Start.
	env *frontend.Env
	wg  *sync.WaitGroup
	log *slog.Logger

	countReplicaRead func(bytes int)

	mu sync.Mutex
	by map[string]*fileMount // by directory

	ctx    context.Context // ends when the server stops; for the mounts of others
	cancel context.CancelFunc
	cutoff context.Context // ends when they have had their time to pause
	cut    context.CancelFunc
	guests sync.WaitGroup         // mounts of other servers, served here
	far    map[atoll.MediumID]int // their number; guarded by mu
	users  map[string]int         // mounts that users have with their own credentials; guarded by mu
	remote sync.Map               // of *remoteMount: mounts of machines without a server
}

// of lists where a file system is mounted that is open here.
func (f *Mounts) of(id atoll.MediumID, name string) (dirs []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range f.sorted() {
		if i := m.info(); i.Name == name && i.State == mountedHere {
			dirs = append(dirs, m.Dir)
		}
	}
	if n := f.far[id]; n > 0 {
		dirs = append(dirs, fmt.Sprintf("%d directories of other servers", n))
	}
	return dirs
}

// count notes a mount of another server.
func (f *Mounts) count(id atoll.MediumID, n int) {
	f.mu.Lock()
	f.far[id] += n
	f.mu.Unlock()
}

var (
	_ frontend.Frontend = (*Mounts)(nil)
	_ frontend.Drainer  = (*Mounts)(nil)
)

// New returns gateways that serve nothing yet.
func New(cfg Config) *Mounts {
	f := &Mounts{opts: cfg, by: map[string]*fileMount{}, far: map[atoll.MediumID]int{}, users: map[string]int{}}
	f.ctx, f.cancel = context.WithCancel(context.Background())
	f.cutoff, f.cut = context.WithCancel(context.Background())
	return f
}

// Start implements frontend.Frontend.
func (f *Mounts) Start(_ context.Context, env *frontend.Env) error {
	f.env, f.wg, f.log = env, env.Group, env.Log
	f.countReplicaRead = countReplicaReads(env.Registry)
	f.restore()
	env.Media.SetMounts(f.of)
	env.Listen.HandlePeers(ALPN, f.serveRemote)
	handler := f.handler()
	// Windows asks every level of an address whether it is WebDAV, and without the last slash.
	for _, pattern := range []string{files.Prefix, "OPTIONS /fs", "PROPFIND /fs", "OPTIONS /{$}", "PROPFIND /{$}"} {
		env.Route(api.Mount{Path: pattern, Known: handler, Origins: f.opts.Origins})
	}
	return nil
}

// Close implements frontend.Frontend. Drain has ended the mounts.
func (f *Mounts) Close() error { return nil }

// restore makes the mounts again that were there before.
func (f *Mounts) restore() {
	path := filepath.Join(f.opts.Dir, mountsFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		return
	}
	var list []mountRecord
	if err == nil {
		err = json.Unmarshal(text, &list)
	}
	if err != nil {
		f.log.Error("cannot read the list of mounts; mount the missing ones again", "file", path, "err", err)
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range list {
		m := newFileMount(r)
		f.by[r.Dir] = m
		close(m.listed)
		f.wg.Go(func() { f.serve(m, nil, f.takeHeld(m)) })
	}
}

func newFileMount(r mountRecord) *fileMount {
	return &fileMount{mountRecord: r, end: make(chan struct{}), listed: make(chan struct{}), over: make(chan struct{}), news: make(chan struct{}), state: "waiting for the file system"}
}

// mounted is a mount and the visit that it lives on.
type mounted struct {
	*fuse.Mount
	stay *mediaset.EngineHandle // without a Engine if another server has the file system
}

// attach opens the file system and mounts it, or resumes paused if that is not nil.
func (f *Mounts) attach(ctx context.Context, m *fileMount, paused *fuse.Paused) (*mounted, error) {
	ctx, cancel := context.WithTimeout(ctx, await.Limit)
	defer cancel()
	if err := f.preparePath(ctx, m); err != nil {
		return nil, err
	}
	r := m.record()
	if paused == nil {
		if err := mountable(m.Dir); err != nil {
			return nil, err
		}
	}
	stay, remote, err := f.open(ctx, m.Name, route.PreferHere) // a mount at the primary is much faster
	for tries := 1; err == nil && remote != nil; tries++ {
		var now *mounted
		if now, err = f.attachRemote(ctx, m, remote, paused); !errors.Is(err, atoll.ErrBusy) || tries == maxHops {
			return now, err
		}
		stay, remote, err = f.open(ctx, m.Name, route.PreferHere) // it may have moved on
	}
	if err != nil {
		return nil, err
	}
	files := stay.Engine.(*fs.FS)
	root, err := subdirectory(files, m.Path)
	var mount *fuse.Mount
	if err == nil {
		o := fuse.Options{Name: m.Name, Root: root, ReadOnly: r.ReadOnly, Flags: r.flags(), Place: f.place(m), Kernel: f.opts.Kernel, Log: f.log}
		o.Usage, o.Exclusive, o.Memory, o.Budget = usageOf(stay, nil), fuse.IsExclusive(r.Flags), f.journals(), f.env.Memory
		if stay.Open == nil { // a version, or a mirror
			o.ReadOnly = true
		} else {
			o.Versions = f.versions(m.Name, stay.Open)
		}
		if paused != nil {
			mount, err = paused.Resume(files, o)
		} else {
			mount, err = fuse.Replace(m.Dir, o, func(dir string, o fuse.Options) (*fuse.Mount, error) { return fuse.New(files, dir, o) })
		}
		allowFollowingUntilLeave(stay, m.Path, o)
	}
	if err != nil {
		stay.Leave()
		return nil, err
	}
	f.guard(m, mount.Guard)
	m.set(mount, mountedHere)
	return &mounted{mount, &stay.EngineHandle}, nil
}

// open opens a file system for a mount, which only administrators can ask for.
func (f *Mounts) open(ctx context.Context, name string, where route.Placement) (*route.Local, *route.Remote, error) {
	return f.env.Router.Open(ctx, route.Request{Credential: auth.Trusted(), Action: auth.Administer, Kind: catalog.KindFS, Name: name, Placement: where})
}

// mountable checks that a directory is there, with no mount of Atoll on it but a dead one.
func mountable(dir string) error {
	if fuse.IsPaused(dir) {
		return api.WithHint(fmt.Errorf("mount on %s: another process has a paused mount there: %w", dir, atoll.ErrExist), "atoll umount "+dir)
	}
	switch name, served := fuse.Found(dir, answerWait); {
	case served:
		return api.WithHint(fmt.Errorf("mount on %s: another process has %s there: %w", dir, name, atoll.ErrExist), "umount "+dir)
	case name != "":
		return nil
	}
	if st, err := os.Stat(dir); err != nil || !st.IsDir() {
		return api.WithHint(fmt.Errorf("mount on %s: no such directory: %w", dir, atoll.ErrNotExist), "mkdir -p "+dir)
	}
	return nil
}

// versions shows the versions of a file system in its mount.
func (f *Mounts) versions(name string, o *mediaset.Handle) *fuse.Versions {
	return &fuse.Versions{
		List: func() (list []string) {
			for _, x := range naming.Visible(o.State()) {
				list = append(list, naming.VersionLabel(x))
			}
			return list
		},
		Find: func(version string) (uint64, error) {
			spec, err := medium.ParseSpec(version)
			if err != nil {
				return 0, err
			}
			st := o.State()
			x, err := st.Resolve(spec)
			return x.Number, err
		},
		Times: func() map[uint64]time.Time {
			times := map[uint64]time.Time{}
			for _, x := range naming.Visible(o.State()) {
				times[x.Number] = x.Time
			}
			return times
		},
		Open: func(ctx context.Context, number uint64) (*fs.FS, func(), error) {
			stay, _, err := f.open(ctx, fmt.Sprint(name, "@", number), route.OnlyHere)
			if err != nil {
				return nil, nil, err
			}
			return stay.Engine.(*fs.FS), stay.Leave, nil
		},
	}
}

func subdirectory(files *fs.FS, path string) (uint64, error) {
	c := files.Attach(fs.ClientOptions{})
	defer c.Close()
	a, err := c.Walk(fs.Root, path)
	if err == nil && !a.IsDir() {
		err = fs.ErrNotDir
	}
	if err != nil {
		return 0, fmt.Errorf("directory %q of the file system: %w", path, err)
	}
	return a.Ino, nil
}

// record returns what was asked for last.
func (m *fileMount) record() mountRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mountRecord
}

func (m *fileMount) set(now *fuse.Mount, state string) {
	m.mu.Lock()
	m.now, m.state, m.paused = now, state, strings.HasPrefix(state, pausedState)
	close(m.news)
	m.news = make(chan struct{})
	m.mu.Unlock()
}

// ready waits until a mount that another call or the server makes is there, and is in the stored list.
func (m *fileMount) ready(ctx context.Context) (*atollv1.MountInfo, error) {
	for unlisted := m.listed; ; {
		m.mu.Lock()
		now, state, news := m.now, m.state, m.news
		m.mu.Unlock()
		if now != nil && unlisted == nil {
			return m.info(), nil
		}
		select {
		case <-unlisted:
			unlisted = nil
		case <-news:
		case <-m.over:
			return nil, fmt.Errorf("mount on %s: it was unmounted meanwhile: %w", m.Dir, atoll.ErrClosed)
		case <-ctx.Done():
			return nil, fmt.Errorf("mount on %s: %s: %w", m.Dir, state, atoll.ErrTimeout)
		}
	}
}

// serve keeps a mount there until it is unmounted or the server stops.
// It begins with now, with paused, or with neither.
func (f *Mounts) serve(m *fileMount, now *mounted, paused *fuse.Paused) {
	defer close(m.over)
	if f.hasStandbys() {
		defer f.env.Memory.CountHelper(fuse.HolderBytes)()
	}
	for {
		if paused != nil {
			var over bool
			if now, over = f.resume(m, paused); over {
				return
			}
		}
		if now == nil {
			if now = f.again(m); now == nil {
				f.clear(m)
				return
			}
		}
		if f.watch(m, now) {
			return
		}
		if paused = f.pause(m, now); paused == nil {
			m.set(nil, "the file system was restored or lost")
			f.end(now, true)
		}
		now = nil
	}
}

// end ends a mount, whoever uses it. With keep it stays in the tree, so that no program
// writes into the directory underneath.
func (f *Mounts) end(now *mounted, keep bool) {
	defer now.stay.Leave()
	if keep {
		err := now.Cut()
		if err == nil {
			return
		}
		f.log.Warn("mount not disconnected; programs see the underlying directory", "dir", now.Dir(), "err", err)
	}
	if now.Unmount(false) == nil {
		return
	}
	if err := now.Abort(); err != nil {
		f.log.Warn("mount not ended", "dir", now.Dir(), "err", err)
	}
}

// clear takes away what is left of a mount that has ended, unless it is to be made again.
func (f *Mounts) clear(m *fileMount) {
	if name, served := fuse.Found(m.Dir, answerWait); m.keep || name == "" || served {
		return
	}
	if err := fuse.Clear(m.Dir); err != nil {
		f.log.Warn("mount not ended", "dir", m.Dir, "err", err)
	}
}

// again mounts, however long that takes; nil when it is to be no more.
func (f *Mounts) again(m *fileMount) *mounted {
	ctx, cancel := f.untilEnd(m)
	defer cancel()
	for {
		now, err := f.attach(ctx, m, nil)
		if err == nil {
			f.log.Info("file system mounted", "medium", m.Name, "dir", m.Dir)
			return now
		}
		m.set(nil, err.Error())
		f.log.Warn("file system not mounted; retrying", "medium", m.Name, "dir", m.Dir, "err", err)
		select {
		case <-m.end:
			return nil
		case <-time.After(mountRetry):
		}
	}
}

// untilEnd returns a context that ends when the mount is to.
func (f *Mounts) untilEnd(m *fileMount) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	f.wg.Go(func() {
		select {
		case <-m.end:
			cancel()
		case <-ctx.Done():
		}
	})
	return ctx, cancel
}

// watch waits until something happens to a mount, and tells whether it is over.
func (f *Mounts) watch(m *fileMount, now *mounted) (over bool) {
	tick := time.NewTicker(mountRetry)
	defer tick.Stop()
	for {
		select {
		case <-m.end:
			if m.keep && f.opts.Holder != nil {
				if paused := f.pause(m, now); paused != nil {
					f.leave(m, paused)
					return true
				}
			}
			f.end(now, m.keep)
			return true
		case <-now.Lost():
			return false
		case <-now.Done(): // by umount
			_ = now.Cut() // only frees what a pause at the same moment has left
			now.stay.Leave()
			f.forget(m)
			return true
		case <-now.stay.Ended:
			return false
		case <-tick.C:
			if now.stay.Engine != nil && now.stay.Engine.Err() != nil {
				return false
			}
		}
	}
}

// forget takes a mount off the list.
func (f *Mounts) forget(m *fileMount) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unlist(m)
}

// unlist is forget for a caller that holds f.mu.
func (f *Mounts) unlist(m *fileMount) {
	if f.by[m.Dir] != m { // the server is stopping
		return
	}
	delete(f.by, m.Dir)
	if err := f.note(); err != nil {
		f.log.Warn("unmounted directory not removed from the list of mounts", "dir", m.Dir, "err", err)
	}
}

// note writes the list; f.mu is held.
func (f *Mounts) note() error {
	list := []mountRecord{}
	for _, m := range f.sorted() {
		list = append(list, m.stored())
	}
	text, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(filepath.Join(f.opts.Dir, mountsFile), append(text, '\n'))
}

func (f *Mounts) sorted() []*fileMount {
	list := make([]*fileMount, 0, len(f.by))
	for _, m := range f.by {
		list = append(list, m)
	}
	slices.SortFunc(list, func(a, b *fileMount) int { return strings.Compare(a.Dir, b.Dir) })
	return list
}

// Drain pauses or ends all mounts, and keeps the list for the next start.
func (f *Mounts) Drain() {
	f.mu.Lock()
	list := f.sorted()
	f.by = nil
	f.mu.Unlock()
	for _, m := range list {
		m.finish(!f.opts.Demo) // which never starts again
	}
	f.cancel()
	defer time.AfterFunc(drainWait, f.cut).Stop()
	defer f.cut()
	for _, m := range list {
		<-m.over
	}
	for _, m := range list {
		f.hold(m)
	}
	f.guests.Wait()
}

// Mount implements MountService.
func (f *Mounts) Mount(ctx context.Context, r *atollv1.MountRequest) (*atollv1.MountInfo, error) {
	if !filepath.IsAbs(r.Dir) {
		return nil, fmt.Errorf("mount on %q: want an absolute path: %w", r.Dir, atoll.ErrInvalid)
	}
	if _, err := fuse.ParseFlags(r.Flags); err != nil {
		return nil, fmt.Errorf("mount %s: %w", r.Name, err)
	}
	if r.Remount {
		return f.remount(r)
	}
	m := newFileMount(mountRecord{r.Name, strings.Trim(r.Path, "/"), filepath.Clean(r.Dir), r.ReadOnly, r.Flags})
	if err := f.preparePath(ctx, m); err != nil { // Another call may write the list as soon as m is in it.
		return nil, err
	}
	f.mu.Lock()
	if f.by == nil {
		f.mu.Unlock()
		return nil, fmt.Errorf("mount %s: the server is stopping: %w", r.Name, atoll.ErrClosed)
	}
	if old := f.by[m.Dir]; old != nil {
		f.mu.Unlock()
		if f.sameMount(ctx, old.record(), m.mountRecord) { // such as one of /etc/fstab after a restart
			ctx, cancel := context.WithTimeout(ctx, mountWait)
			defer cancel()
			return old.ready(ctx)
		}
		return nil, api.WithHint(fmt.Errorf("mount on %s: %s is mounted there: %w", m.Dir, old.Name, atoll.ErrExist), "atoll umount "+m.Dir)
	}
	if limit := f.env.Memory.MaxMounts(); len(f.by) >= limit {
		f.mu.Unlock()
		return nil, api.WithHint(fmt.Errorf("mount on %s: the server's memory allows %d mounts: %w", m.Dir, limit, atoll.ErrBusy),
			"unmount one, raise --memory, or mount with --client")
	}
	f.by[m.Dir] = m
	f.mu.Unlock()
	now, err := f.attach(ctx, m, nil)
	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil && f.by != nil {
		err = f.note()
	}
	if err != nil || f.by == nil {
		close(m.over)
		if now != nil {
			err = errors.Join(err, now.Abort())
			now.stay.Leave()
		}
		f.unlist(m) // Another call may have written the list meanwhile.
		return nil, cmp.Or(err, atoll.ErrClosed)
	}
	close(m.listed)
	f.wg.Go(func() { f.serve(m, now, nil) })
	return m.info(), nil
}

// remount gives a mount other options, now and for when it is made again.
func (f *Mounts) remount(r *atollv1.MountRequest) (*atollv1.MountInfo, error) {
	f.mu.Lock()
	m := f.by[filepath.Clean(r.Dir)]
	f.mu.Unlock()
	if m == nil {
		return nil, fmt.Errorf("remount %s: this server has no mount there: %w", r.Dir, atoll.ErrNotExist)
	}
	old, wanted := m.record(), m.record()
	wanted.ReadOnly, wanted.Flags = r.ReadOnly, r.Flags
	switch was, is := fuse.IsExclusive(old.Flags), fuse.IsExclusive(r.Flags); {
	case is && !was:
		return nil, api.WithHint(fmt.Errorf("remount %s: only a new mount can be exclusive: %w", r.Dir, atoll.ErrInvalid), "atoll umount "+r.Dir)
	case was && !is: // The kernel does not list the option, so mount(8) does not repeat it.
		wanted.Flags += "," + fuse.OptionExclusive
	}
	if wanted.flags()&^old.flags()&fuse.ReexportFlags != 0 {
		return nil, api.WithHint(fmt.Errorf("remount %s: only a new mount can get nfs_export or gmt_versions: %w", r.Dir, atoll.ErrInvalid), "atoll umount "+r.Dir)
	}
	wanted.Flags = fuse.WithReexportOptions(wanted.Flags, old.flags()&^wanted.flags())
	now, err := f.want(m, wanted)
	if err == nil && m.isPaused() {
		err = api.WithHint(fmt.Errorf("remount %s: it is paused: %w", r.Dir, atoll.ErrBusy), "retry when its file system is open again")
	}
	if err == nil && now != nil { // else it is made so
		// The kernel writes what it has first, which may take long: others do not wait for it.
		err = now.Remount(wanted.flags(), r.ReadOnly || strings.Contains(m.Name, "@"))
	}
	if err != nil {
		_, rerr := f.want(m, old)
		return nil, errors.Join(err, rerr)
	}
	return m.info(), nil
}

// want notes what a mount is to be like and returns it as it is now, nil if it is not there.
func (f *Mounts) want(m *fileMount, r mountRecord) (*fuse.Mount, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.by == nil { // An empty list would be stored.
		return nil, fmt.Errorf("remount %s: the server is stopping: %w", m.Dir, atoll.ErrClosed)
	}
	m.mu.Lock()
	m.ReadOnly, m.Flags = r.ReadOnly, r.Flags
	now := m.now
	m.mu.Unlock()
	return now, f.note()
}

func (m *fileMount) info() *atollv1.MountInfo {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &atollv1.MountInfo{Name: m.Name, Path: m.Path, Dir: m.Dir, ReadOnly: m.ReadOnly, State: m.state}
}

// Unmount implements MountService.
func (f *Mounts) Unmount(ctx context.Context, r *atollv1.UnmountRequest) (*atollv1.UnmountResponse, error) {
	f.mu.Lock()
	m := f.by[filepath.Clean(r.Dir)]
	f.mu.Unlock()
	if m == nil {
		return nil, fmt.Errorf("unmount %s: this server has no mount there: %w", r.Dir, atoll.ErrNotExist)
	}
	m.mu.Lock()
	now, paused := m.now, m.paused
	m.mu.Unlock()
	if paused && !r.Force { // its open files may still go on
		if err := fuse.LeavePaused(f.env.Group, m.Dir); errors.Is(err, atoll.ErrBusy) {
			return nil, api.WithHint(err, "close what uses it, or add --force")
		}
	}
	if err := f.store(ctx, now, r.Force); err != nil {
		return nil, err
	}
	if now == nil || r.Force { // it is being made again, or to end in any case
		f.forget(m)
		m.finish(false)
	} else if err := now.Unmount(false); err != nil {
		return nil, api.WithHint(err, "close what uses it (fuser -m "+m.Dir+"), or add --force")
	}
	select {
	case <-m.over:
		return &atollv1.UnmountResponse{}, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("unmount %s: %w", m.Dir, atoll.ErrTimeout)
	}
}

// store makes durable what was written on a mount that is to end, if it is there. With force
// that is only tried.
func (f *Mounts) store(ctx context.Context, m *fuse.Mount, force bool) error {
	if m == nil {
		return nil
	}
	if !force {
		if err := m.Sync(ctx); err != nil {
			return api.WithHint(err, "it is still mounted; --force unmounts it anyway")
		}
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, answerWait)
	defer cancel()
	if err := m.Sync(ctx); err != nil {
		f.log.Warn("unmounted before all data was durable", "dir", m.Dir(), "err", err)
	}
	return nil
}

// ListMounts implements MountService.
func (f *Mounts) ListMounts(context.Context, *atollv1.ListMountsRequest) (*atollv1.ListMountsResponse, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := &atollv1.ListMountsResponse{}
	for _, m := range f.sorted() {
		out.Mounts = append(out.Mounts, m.info())
	}
	return out, nil
}
