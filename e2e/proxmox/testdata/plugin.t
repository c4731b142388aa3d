#!/usr/bin/perl -T

# usage: perl -T plugin.t EMPTY-DIR

use v5.36;

use POSIX ();
use Scalar::Util qw(tainted);
use Test::More;

use Scripted qw(runs fails error taint);
use PVE::Storage::Custom::AtollPlugin ();

my ($dir) = $ARGV[0] =~ /(.*)/;
local $Atoll::Proxmox::Device::RUN_DIR = "$dir/run";
local @Atoll::Proxmox::Device::WAIT_SECONDS{qw(grow close lock)} = (0, 0, 0);
local $SIG{__WARN__} = sub ($text) { fail("warning: $text") };

my $plugin = 'PVE::Storage::Custom::AtollPlugin';
my $scfg = { directory => taint('pve') };
my ($disk, $volume) = (taint('vm-100-disk-0'), 'pve/vm-100-disk-0');
my $this_host = Atoll::Proxmox::Fence::this_host();

my @space = (status => { usableTotalBytes => 100, usableFreeBytes => 30 });
my @detach = ("volume detach $volume" => error('NOT_EXIST'));
my @flush = ('/bin/sync for 40s' => undef);
my @drop_cache = ('/sbin/blockdev for 40s' => undef);
my @discard = ("volume detach $volume --force" => {});
my $timeout = sub (%) { die "command failed: got timeout\n" };
my $io_error = sub (%io) { $io{errfunc}->('sync: Input/output error'); 1 };

# A file stands for the device, and this test's parent for the helper.
my $device = { device => "$dir/device", pid => getppid, id => 'a1' };
my @attach = attach($volume);

sub attach ($name, $answer = undef) {
    my $link = "$dir/run/disks/$name";
    my $helper = sub (%io) { symlink $device->{device}, $link; $io{outfunc}->(taint(JSON::PP::encode_json($device))); 0 };
    return ("volume attach $name --shared --scope --wait-for-space --io-timeout 1000h --link $link" => $answer // $helper);
}

sub put ($file, $text) {
    open(my $handle, '>', $file) or die "$file: $!\n";
    print {$handle} $text;
    return close $handle;
}

sub opened ($file, $mode = '<') {
    open(my $handle, $mode, $file) or die "$file: $!\n";
    return $handle;
}

sub contents ($file) {
    local $/ = undef;
    return readline opened($file);
}

sub attached_on (@hosts) {
    return ("volume info $volume" => { attachments => [map { { host => $_, id => 'a1' } } @hosts] });
}

# gone_with is the answer to a detachment whose helper ends with an error.
sub gone_with ($message) {
    return sub (%io) { unlink "$dir/run/disks/$volume"; put("$dir/run/records/$volume", "0 a1\n"); error('IO', $message)->(%io) };
}

# in_task runs code in a worker of Proxmox, and returns how that has ended and the last line of its log.
sub in_task ($code) {
    my $pid = fork // die "fork: $!\n";
    if (!$pid) {
        local ($Scripted::TASK, $SIG{TERM}) = (1, sub (@) { die "interrupted\n" });
        open(STDOUT, '>', "$dir/log") or POSIX::_exit(2);
        open(STDERR, '>&', \*STDOUT) or POSIX::_exit(2);
        STDOUT->autoflush(1);
        say eval { $code->(); 1 } ? 'went on' : "went on after $@";
        POSIX::_exit(0);
    }
    waitpid $pid, 0;
    return "$? " . (split /\n/, contents("$dir/log"))[-1];
}

sub entry ($path, $kind = 'volume') {
    return { path => $path, kind => $kind, sizeBytes => 4096, created => '1970-02-01T01:02:03.5Z' };
}

sub activate () { return $plugin->activate_volume('vms', $scfg, $disk, undef, {}, {}) }
sub deactivate () { return $plugin->deactivate_volume('vms', $scfg, $disk, undef, {}) }
sub size () { return scalar $plugin->volume_size_info($scfg, 'vms', $disk) }
sub free () { return $plugin->free_image('vms', $scfg, $disk, 0, 'raw') }

sub alloc ($name, $kib, $format = 'raw') {
    return $plugin->alloc_image('vms', $scfg, 100, $format, $name, taint($kib));
}

my @size = ("volume info $volume" => entry($volume));

subtest configuration => sub {
    for my $case ([11, 11], [15, 15], [16, 15]) {
        local $Scripted::API = $case->[0];
        is($plugin->api, $case->[1], "API on a host with $case->[0]");
    }
    my $added = { directory => 'site/pve' };
    $plugin->on_add_hook('vms', $added);
    is($added->{shared}, 1, 'a new storage is shared');
    fails('not a valid directory', sub { $plugin->on_add_hook('vms', { directory => $_ }) })
        for '', '..', 'a/../b', '/a', 'a/', '-a', 'a@b', 'a:/b', "a\n", 'a' x 65;
};

subtest names => sub {
    my @path = $plugin->filesystem_path($scfg, $disk);
    is_deeply(\@path, ["$dir/run/disks/$volume", 100, 'images'], 'a path in list context');
    ok(!tainted($path[0]), 'a path is not tainted');
    is(scalar $plugin->filesystem_path($scfg, $disk, 'last'), "$path[0]\@pve-last", "a snapshot's path");
    fails('not a valid name for a disk', sub { $plugin->free_image('vms', $scfg, $_) })
        for 'data', '../vm-100-disk-0', 'vm-100-a/b', 'vm-100-a@b', 'vm-100-a:b', "vm-100-a\n", 'vm-0100-a';
    fails('not a valid name for a snapshot', sub { $plugin->volume_snapshot_delete($scfg, 'vms', $disk, $_) }) for '', 'a:/b', 'a.b';
    fails('must begin with vm-100-', sub { alloc($_, 4) }) for 'vm-101-disk-0', 'base-100-disk-0';
    fails('format raw', sub { alloc(undef, 4, 'qcow2') });
};

subtest sizes => sub {
    my %bytes = (528 => 540_672, 8 << 20 => 8 << 30, 4.5 => 8192, 64 << 30 => 64 << 40);
    runs("$_ KiB", sub { alloc($disk, $_) }, @space, "volume create $volume $bytes{$_}B" => {}) for keys %bytes;
    is(runs('size', \&size, @size), 4096, 'the size');
    runs('growth', sub { $plugin->volume_resize($scfg, 'vms', $disk, 5120, 1) }, "volume resize $volume 8192B" => {});
    fails('cannot be resized', sub { $plugin->volume_resize($scfg, 'vms', $disk, 8192, 0, 'snap') });
    is_deeply([runs('status', sub { $plugin->status('vms', $scfg, {}) }, @space)], [100, 30, 70, 1], 'usable space');
};

subtest listing => sub {
    my @entries = (map({ entry("pve/$_") } qw(vm-100-disk-0 base-10-disk-0 other)), entry('pve/vm-100-files', 'fs'));
    my $list = sub (@args) { runs('list', sub { $plugin->list_images('vms', $scfg, @args) }, 'ls pve' => { entries => \@entries }) };
    is_deeply($list->(100), [{ volid => "vms:$disk", vmid => 100, format => 'raw', size => 4096, ctime => 2_682_123 }], "a guest's disks");
    is(scalar @{ $list->() }, 2, 'all disks');
    is_deeply([map { $_->{vmid} } @{ $list->(undef, ['vms:base-10-disk-0']) }], [10], 'named disks');
    is_deeply(runs('list', sub { $plugin->list_images('vms', $scfg) }, 'ls pve' => error('NOT_EXIST')), [], 'no directory yet');
};

subtest errors => sub {
    my $status = sub { $plugin->status('vms', $scfg, {}) };
    fails('the cluster is full', sub { alloc($disk, 4) }, status => { usableTotalBytes => 100, usableFreeBytes => 0 });
    fails("this host's server does not answer", $status, status => error('UNREACHABLE', 'dial unix /run/atoll/api.sock'));
    fails('first; second; try this', $status, status => error('IO', "first\nsecond", 'try this'));
    fails('lost contact with its cluster', $status, status => { stale => 1 });
    fails('no answer in 5 seconds', $status, status => sub (%) { die "command 'atoll' failed: got timeout\n" });
    fails('no valid answer (exit status 2): oops', $status, status => sub (%io) { $io{errfunc}->('oops'); 2 });
    runs('a degraded cluster', $status, status => sub (%io) { $io{outfunc}->('{"usableTotalBytes":1,"usableFreeBytes":1}'); 1 });
};

subtest launcher => sub {
    local %ENV = (PATH => '/usr/bin:/bin');
    my (undef, $inherited) = POSIX::pipe();
    my @probe = ('/bin/sh', '-c', "test -e /proc/self/fd/$inherited && exit 3 || exit 4");
    is(system(@probe) >> 8, 3, 'a plain child inherits a pipe');
    is(system(@Atoll::Proxmox::Command::LAUNCHER, @probe) >> 8, 4, 'a launched one does not');
    is(system(@Atoll::Proxmox::Command::LAUNCHER, "$dir/absent") >> 8, 127, 'a missing program');
};

subtest devices => sub {
    put($device->{device}, "\0" x 4096);
    runs('activation', \&activate, @attach);
    runs('a second activation', \&activate, attach($volume, error('EXIST')), attached_on($this_host), @drop_cache);
    fails('still wait after up to 40 seconds', \&activate, attach($volume, error('EXIST')), attached_on($this_host), $drop_cache[0] => $timeout);
    runs('activation after a fence', \&activate, attach($volume, error('EXIST')), attached_on(), @discard, @attach);
    fails('its device on this host has not', sub { $plugin->volume_resize($scfg, 'vms', $disk, 8192, 1) }, "volume resize $volume 8192B" => {});

    my $user = opened($device->{device});
    fails("still in use on this host, by process $$", $_) for \&deactivate, \&free;
    close $user;
    my $lock = Atoll::Proxmox::Device::lock_device($volume);
    fails('another task', \&deactivate);
    close $lock;
    fails('mounted', \&deactivate, @flush, "volume detach $volume" => error('BUSY', 'mounted'));
    ok(-l $plugin->filesystem_path($scfg, $disk), 'a failed deactivation keeps the link');
    fails('busy', \&free, $discard[0] => sub (%io) { unlink "$dir/run/disks/$volume"; error('BUSY', 'busy')->(%io) });
    symlink $device->{device}, "$dir/run/disks/$volume";
    runs('deactivation', \&deactivate, @flush, @detach);
    ok(!-l $plugin->filesystem_path($scfg, $disk), 'deactivation removes the link');
};

subtest flushing => sub {
    my $snapshot = sub { $plugin->volume_snapshot($scfg, 'vms', $disk, 'a') };
    runs('activation', \&activate, @attach);
    runs("the size of another process's disk", \&size, @size);
    runs('snapshot', $snapshot, @flush, "snapshot $volume\@pve-a" => {});
    fails('has lost writes (sync: Input/output error)', $snapshot, $flush[0] => $io_error);
    fails('still wait after up to 40 seconds', $_, $flush[0] => $timeout) for $snapshot, \&deactivate;
    fails('still wait', \&deactivate, $flush[0] => sub (%) { -1 });    # A signal has interrupted the wait.
    runs('rollback', sub { $plugin->volume_snapshot_rollback($scfg, 'vms', $disk, 'a') }, @discard, attached_on(), "restore $volume\@pve-a --discard" => {});

    for my $call (\&deactivate, sub { $plugin->create_base('vms', $scfg, $disk) }) {
        runs('activation', \&activate, @attach);
        fails('has lost writes', $call, $flush[0] => $io_error, @discard);
        ok(!-l $plugin->filesystem_path($scfg, $disk), 'the link is gone');
    }
    runs('activation', \&activate, @attach);
    fails('flush failed', \&deactivate, @flush, $detach[0] => gone_with('flush failed'));

    local $SIG{__WARN__} = sub ($text) { is($text, "Atoll: no space\n", 'the warning') };
    runs('activation', \&activate, @attach);
    runs('removal', \&free, $discard[0] => gone_with('no space'), attached_on(), "rm $volume" => {});
};

subtest copies => sub {
    my $store = '/bin/sync for 3600s';
    my @begin = (@space, "volume create $volume 4096B" => {}, @attach);
    my $copy = sub ($fill) { alloc($disk, 4); activate(); my $user = $fill->(); size() };
    my $task = sub ($fill, @commands) { in_task(sub { Scripted::expect(@begin, @commands); $copy->($fill) }) };
    my $nothing = sub { };
    is($task->($nothing, $store => undef, @size), '0 went on', 'a stored copy');
    is($task->(sub { opened($device->{device}, '+<') }, @size), '0 went on', "a running guest's copy");
    like($task->(sub { opened($device->{device}) }, $store => $io_error), qr/\A256 TASK ERROR: Atoll: .* has lost writes/, 'a failed copy');
    like($task->($nothing, $store => $timeout), qr/\A256 TASK ERROR: .* still wait .*; remove this incomplete disk\z/, 'a late copy');
    like($task->($nothing, $store => sub (%) { kill 'TERM', $$; sleep 60 }), qr/\A15 Atoll: storing/, 'a stopped task');
    like($task->(sub { unlink "$dir/run/disks/$volume" }), qr/\A256 TASK ERROR: .* has ended/, 'a copy whose device has gone');

    fails('has lost writes', sub { $copy->($nothing) }, @begin, $flush[0] => $io_error);
    runs("a daemon's later call", \&size, @size);
    runs('deactivation', \&deactivate, @flush, @detach);

    put("$dir/run/records/$volume", "0 a1\n");
    runs('a new disk whose name was detached by hand', sub { alloc($disk, 4); size() }, @begin[0 .. 3], @size);
};

subtest leftovers => sub {
    my $status = sub { $plugin->status('vms', $scfg, {}) };
    my $age = sub { utime 1, 1, "$dir/run/records/$volume" };
    runs('activation', \&activate, @attach);
    $age->();
    runs('an unknown guest', $status, @space);
    local $Scripted::GUESTS{100} = { node => 'here' };
    runs('a local guest', $status, @space);

    $Scripted::GUESTS{100}{node} = 'elsewhere';
    runs('activation for a migration', \&activate, attach($volume, error('EXIST')), attached_on($this_host), @drop_cache);
    runs('a guest that is about to arrive', $status, @space);
    $age->();
    my $user = opened($device->{device});
    runs('a long migration', $status, @space);
    close $user;
    $age->();
    runs('a guest that has left', $status, @space, '/bin/sync for 0s' => undef, @detach);
};

subtest snapshots => sub {
    my ($version, $map) = ("$volume\@pve-last", sub { $plugin->map_volume('vms', $scfg, $disk, taint('last')) });
    my $versions = sub ($number) { ("versions $volume" => { versions => [{ name => 'pve-last', mediumId => 'm', number => $number, time => 't' }] }) };
    runs('snapshot', sub { $plugin->volume_snapshot($scfg, 'vms', $disk, taint('last')) }, "snapshot $version" => {});
    runs('rollback', sub { $plugin->volume_snapshot_rollback($scfg, 'vms', $disk, 'last') }, @detach, attached_on(), "restore $version --discard" => {});
    runs('mapping', $map, $versions->(1), attach($version));
    runs('mapping again', $map, $versions->(1), attach($version, error('EXIST')), @drop_cache);
    runs('mapping a replaced one', $map, $versions->(2), attach($version, error('EXIST')), "volume detach $version --force" => {}, attach($version));
    runs('removal', \&free, @flush, "volume detach $version" => error('NOT_EXIST'), @detach, attached_on(), "rm $volume" => {});
};

subtest templates => sub {
    my $version = "$volume\@pve.template";
    my $base = runs('template', sub { $plugin->create_base('vms', $scfg, $disk) },
        @detach, attached_on(), "rm $version" => error('NOT_EXIST'), "snapshot $version" => {}, "mv $volume pve/base-100-disk-0" => {});
    is($base, 'base-100-disk-0', "the template's name");
    runs('clone', sub { $plugin->clone_image($scfg, 'vms', $base, 101) }, @space, 'clone pve/base-100-disk-0@pve.template pve/vm-101-disk-9' => {});
    fails('needs a template', sub { $plugin->clone_image($scfg, 'vms', $disk, 101) });
    is_deeply([map { $plugin->volume_has_feature($scfg, 'clone', 'vms', @$_) } [$disk], [$base], [$disk, 'snap']], [0, 1, 1], 'what can be cloned');
};

subtest fencing => sub {
    local %Scripted::MEMBERS = (alive => { online => 1 }, dead => { online => 0 });
    for my $host ('dead', 'dead.example.com', $this_host) {
        runs("removal after $host", \&free, @detach, attached_on($host), "volume fence $volume --host $host" => {}, "rm $volume" => {});
    }
    fails('attached on alive, which is online', \&free, @detach, attached_on('dead', 'alive'));
    fails('not in this Proxmox cluster', \&free, @detach, attached_on('stranger'));
    local $Scripted::QUORUM = 0;
    fails('without quorum', \&free, @detach, attached_on('dead'));
};

subtest records => sub {
    my $start = sub { $plugin->activate_storage('vms', $scfg, {}) };
    my $own = { attachments => [{ host => $this_host }] };
    my @volumes = map { +{ %$own, name => $_ } } 'other/vm-1-a', 'pve/vm-1-connected', $volume;
    runs('the first activation', $start, @space, 'volume ls' => { volumes => [@volumes, { name => 'pve/vm-1-a', attachments => [{ host => 'other' }] }] },
        'volume info pve/vm-1-connected' => { attachments => [{ host => $this_host, connected => 1 }] },
        "volume info $volume" => $own, "volume fence $volume --host $this_host" => {});
    runs('a later activation', $start, @space);

    # The helper ends, but cannot tell the cluster.
    my $warnings = '';
    local $SIG{__WARN__} = sub ($text) { $warnings .= $text };
    runs('activation', \&activate, @attach);
    runs('deactivation in an outage', \&deactivate, @flush, $detach[0] => gone_with("detach $volume: the device is gone, but it still counts"));
    is($warnings, "Atoll: detach $volume: the device is gone, but it still counts\n", 'the warning');
    runs('the next activation', $start, @space, 'volume ls' => { volumes => [] });
};

subtest streams => sub {
    local $Scripted::TASK = 1;
    my $image = "\0" x (1 << 20) . 'tail';
    my $import = sub { $plugin->volume_import($scfg, 'vms', opened("$dir/stream"), $disk, 'raw+size', undef, undef, 0, 0) };
    my @begin = ('ls pve' => error('NOT_EXIST'), @space, "volume create $volume 1052672B" => {}, @attach);
    put("$dir/stream", pack('Q<', length $image) . $image);
    put($device->{device}, 'kept');
    is(runs('import', $import, @begin, '/bin/sync for 3600s' => undef, @detach), "vms:$disk", 'the imported disk');
    ok(contents($device->{device}) eq 'kept' . substr($image, 4), 'zeros are skipped, and data is written');

    runs('export', sub { $plugin->volume_export($scfg, 'vms', opened("$dir/out", '>'), $disk, 'raw+size', undef, undef, 0) }, @attach, @flush, @detach);
    ok(contents("$dir/out") eq pack('Q<', length $image) . contents($device->{device}), 'the export');

    {
        my $read_disk = \&Atoll::Proxmox::Stream::read_disk;
        local *Atoll::Proxmox::Stream::read_disk = sub (@args) { $read_disk->(@args); unlink "$dir/run/disks/$volume" };
        fails('has ended', $import, @begin, @detach, @detach, attached_on(), "rm $volume --now --yes" => {});
    }

    put("$dir/stream", pack('Q<', length $image) . 'short');
    fails('ends early', $import, @begin, @discard, attached_on(), "rm $volume --now --yes" => {});
    fails('already exists', $import, 'ls pve' => { entries => [entry($volume)] });
    fails('with its snapshots', sub { $plugin->volume_export($scfg, 'vms', undef, $disk, 'raw+size', undef, undef, 1) });
};

done_testing();
