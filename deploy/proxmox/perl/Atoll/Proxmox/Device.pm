package Atoll::Proxmox::Device;

# This module keeps the block devices of this host. A name is Atoll's: DIRECTORY/VOLUME for a
# writable device, and DIRECTORY/VOLUME@VERSION for a read-only one. Callers check and untaint it.
#
# Each device has a record of what was attached. Its helper keeps the link that Proxmox knows as its path.
#
# A device waits for a full cluster as for an unreachable one. If it failed a write, Linux would drop
# the cached page, and a program that never flushes would not learn of that.

use v5.36;

use Fcntl qw(:flock O_RDONLY SEEK_END S_IWUSR);
use File::Basename qw(dirname);
use File::Glob qw(bsd_glob);
use File::Path qw(make_path);
use List::Util qw(any first);
use Time::HiRes ();

use Atoll::Proxmox::Command qw(atoll fail run_abandonable);

our $RUN_DIR = '/run/atoll-proxmox';

# These bound the waits for a lock, for a device to grow, for its last user to close it, and for a flush.
our %WAIT_SECONDS = (lock => 120, grow => 30, close => 5, flush => 40);

# A guest pauses while its volume is unreachable or full, for the longest time that Atoll allows.
my $IO_TIMEOUT = '1000h';

# A program opens its device within this time after the activation.
my $IDLE_SECONDS = 300;

# A helper takes up to a minute to open its volume.
my $ATTACH_SECONDS = 75;

sub path ($name) {
    return "$RUN_DIR/disks/$name";
}

sub is_attached ($name) {
    my ($helper) = read_record($name);
    return $helper && -l path($name);
}

# has_ended reports whether a device has gone without this module's doing.
sub has_ended ($name) {
    return -e "$RUN_DIR/records/$name" && !is_attached($name);
}

# forget_if_ended drops the record of an earlier disk that had a new one's name.
sub forget_if_ended ($name) {
    unlink "$RUN_DIR/records/$name" if has_ended($name);
    return;
}

# attached_versions returns the names of a volume's read-only devices.
sub attached_versions ($volume) {
    return map { m{/(\Q$volume\E@[\w.-]+)\z}a } bsd_glob(path($volume) . '@*');
}

# attached_in returns the names of the writable devices of a directory.
sub attached_in ($directory) {
    return grep { -l path($_) } map { m{/(\Q$directory\E/[\w.-]+)\z}a } bsd_glob(path($directory) . '/*');
}

# attach returns the path of a working device. It never fences another host. The device is shared,
# because both hosts of a live migration have it, and Proxmox runs a guest on one at a time.
sub attach ($name) {
    my $lock = lock_device($name);
    my @command = ('volume', 'attach', $name, '--shared', '--scope', '--wait-for-space', '--io-timeout', $IO_TIMEOUT, '--link', file_in('disks', $name));
    my $version = $name =~ /@/ ? version_id($name) : undef;
    my $device = atoll(\@command, allow => 'EXIST', seconds => $ATTACH_SECONDS);
    if (!$device && is_current($name, $version)) {
        drop_cache($name);
        mark_used($name);
        return path($name);
    }
    if (!$device) {
        detach_locked($name, discard => 1);
        $device = atoll(\@command, seconds => $ATTACH_SECONDS);
    }
    warn "Atoll: $_\n" for @{ $device->{warnings} // [] };
    write_record($name, $device, $version // $device->{id});
    return path($name);
}

# detach removes a device if there is one. It dies and keeps the device if a program uses it, or if its
# writes are not stored within the option "seconds". It also dies if the device has lost writes. The
# option "discard" says that nobody needs them.
sub detach ($name, %options) {
    my $lock = lock_device($name);
    return detach_locked($name, %options);
}

# detach_if_idle removes a device that has not been activated lately, and that no program has open.
sub detach_if_idle ($name) {
    return if !is_idle($name);
    my $lock = lock_device($name);
    return if !is_idle($name);
    mark_used($name);    # This delays the next attempt.
    detach_locked($name, seconds => $WAIT_SECONDS{close}) if !descriptors($name);
    return;
}

sub is_idle ($name) {
    my $used = (stat "$RUN_DIR/records/$name")[9];
    return $used && time - $used > $IDLE_SECONDS;
}

sub mark_used ($name) {
    return utime undef, undef, "$RUN_DIR/records/$name";
}

# await_size waits until this host's device, if there is one, has followed its volume's growth.
sub await_size ($name, $bytes) {
    return if !is_attached($name);
    return if poll($WAIT_SECONDS{grow}, sub { size($name) >= $bytes });
    return fail("$name has grown, but its device on this host has not; stop and start its guest");
}

# flush stores what this host has cached for its device, if there is one. Linux does that at a device's
# last close, but the helper keeps this one open.
sub flush ($name, $seconds = undef) {
    my $loss = lost_writes($name, $seconds);
    fail($loss) if $loss;
    return;
}

# lost_writes flushes a device, and says whether it has lost writes. It dies if they are still waiting.
sub lost_writes ($name, $seconds) {
    return if !is_attached($name);
    my $error = write_back($name, $seconds, '/bin/sync') or return;
    return "$name has lost writes ($error)";
}

# write_back runs a program that waits for a device's cached writes, and returns its error.
sub write_back ($name, $seconds, @program) {
    $seconds //= $WAIT_SECONDS{flush};
    return run_abandonable($seconds, @program, path($name))
        // fail("$name has writes that still wait after up to $seconds seconds: the cluster or a quota is full, Atoll is unreachable, or the task was stopped");
}

sub has_writer ($name) {
    return any { ((lstat $_)[2] // 0) & S_IWUSR } descriptors($name);
}

sub size ($name) {
    return 0 + sysseek(open_device($name, O_RDONLY), 0, SEEK_END);
}

sub open_device ($name, $mode) {
    sysopen(my $handle, path($name), $mode) or fail("cannot open the device of $name: $!");
    return $handle;
}

# lock_device returns a handle that holds the device's lock until it goes out of scope.
sub lock_device ($name) {
    my $file = file_in('locks', $name);
    open(my $lock, '>>', $file) or fail("cannot open $file: $!");
    poll($WAIT_SECONDS{lock}, sub { flock($lock, LOCK_EX | LOCK_NB) })
        or fail("another task on this host is still attaching or detaching $name");
    return $lock;
}

sub detach_locked ($name, %options) {
    # Proxmox counts on a refusal here, for example while a second task clones the same disk.
    my $user;
    poll($WAIT_SECONDS{close}, sub { !($user = find_user($name)) })
        or fail("$name is still in use on this host, by $user");
    my $loss = $options{discard} ? undef : lost_writes($name, $options{seconds});
    my $was_attached = is_attached($name);
    my @force = $was_attached && ($options{discard} || $loss) ? '--force' : ();
    my $error = eval { atoll(['volume', 'detach', $name, @force], allow => 'NOT_EXIST'); 1 } ? '' : $@;
    my ($helper) = read_record($name);
    die $error if $error && (!$was_attached || $helper);
    unlink path($name), file_in('records', $name);
    unlink checked_file(dirname($name)) if $error;
    fail($loss) if $loss;
    return if !$error;

    # Linux reports a lost write only once to new descriptors, so the helper's own flush may be the last to know of it.
    # Its error comes before the one of an outage, in which the cluster has merely not heard of the detachment.
    die $error if !$options{discard} && $error !~ /\AAtoll: detach \S+ the device is gone, but/;
    warn $error;
    return;
}

# find_user describes a process that has the device open, apart from its helper and from abandoned flushes.
sub find_user ($name) {
    for my $pid (map { /(\d+)/ } descriptors($name)) {
        my $program = read_line("/proc/$pid/comm");
        return "process $pid ($program)" if $program !~ /\A(?:sync|blockdev)\z/;
    }
    return;
}

# descriptors returns the device's links in /proc, apart from its helper's. Their modes say how they were opened.
sub descriptors ($name) {
    my ($helper) = read_record($name);
    my $device = readlink path($name);
    return if !$helper || !$device;
    return grep { !m{\A/proc/$helper/} && (readlink($_) // '') eq $device } bsd_glob('/proc/[0-9]*/fd/*');
}

# is_current reports whether the device still leads to what has that name now. It may have been
# fenced, or its version may have been replaced.
sub is_current ($name, $version) {
    my (undef, $id) = read_record($name);
    return 0 if !$id || !is_attached($name);
    return $id eq $version if $version;
    return any { $_->{id} eq $id } @{ atoll(['volume', 'info', $name])->{attachments} };
}

# version_id returns a text that differs between versions of the same name.
sub version_id ($name) {
    my ($volume, $wanted) = split /@/, $name;
    my $version = first { $_->{name} eq $wanted } @{ atoll(['versions', $volume])->{versions} };
    fail("$volume has no version '$wanted'") if !$version;
    return join '/', @$version{qw(mediumId number time)};
}

# drop_cache forgets what this host has read, because the guest may have run elsewhere since.
sub drop_cache ($name) {
    my $error = write_back($name, undef, '/sbin/blockdev', '--flushbufs');
    fail("cannot drop the cache of $name ($error)") if $error;
    return;
}

sub write_record ($name, $device, $id) {
    fail("attaching $name gave no device") if !$device->{pid};
    my $file = file_in('records', $name);
    open(my $handle, '>', $file) or fail("cannot write $file: $!");
    print {$handle} "$device->{pid} ", $id // '', "\n";
    close $handle or fail("cannot write $file: $!");
    return;
}

# read_record returns the helper's process ID, and the ID of its attachment or version. It returns
# nothing if the helper has ended, because its device may be another volume's by now.
sub read_record ($name) {
    my ($helper, $id) = read_line("$RUN_DIR/records/$name") =~ /\A(\d+) (\S*)\z/ or return;
    return -e "/proc/$helper/exe" ? ($helper, $id) : ();
}

sub read_line ($file) {
    open(my $handle, '<', $file) or return '';
    chomp(my $line = <$handle> // '');
    close $handle;
    return $line;
}

# checked_file exists while the cluster is known to have no stale record of this host in a directory.
sub checked_file ($directory) {
    return file_in('checked', $directory =~ tr{/}{%}r);
}

# file_in returns the path of a name's file in a part of the runtime directory, and makes its parents.
sub file_in ($part, $name) {
    my $file = "$RUN_DIR/$part/$name";
    make_path(dirname($file));
    return $file;
}

# poll reports whether a condition has become true in time.
sub poll ($seconds, $condition) {
    my $deadline = Time::HiRes::time() + $seconds;
    until ($condition->()) {
        return 0 if Time::HiRes::time() >= $deadline;
        Time::HiRes::sleep(0.05);
    }
    return 1;
}

1;
