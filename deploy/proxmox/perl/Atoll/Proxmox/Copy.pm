package Atoll::Proxmox::Copy;

# This module keeps a task from going on with a copy that Atoll has not stored.
#
# Proxmox fills a new disk with "qemu-img convert", which leaves its writes in the page cache. The
# same process then asks for the disk's size, ignores any error, and may remove the source.

use v5.36;

use POSIX ();

use Atoll::Proxmox::Command qw(fail);
use Atoll::Proxmox::Device ();
use PVE::RESTEnvironment ();

# The page cache may hold many GiB of a copy.
our $FLUSH_SECONDS = 3600;

# This maps each new volume to the process that has allocated it.
my %allocator;

sub begin ($volume) {
    Atoll::Proxmox::Device::forget_if_ended($volume);
    $allocator{$volume} = $$;
    return;
}

sub is_own ($volume) {
    return ($allocator{$volume} // 0) == $$;
}

# detach removes a device. It dies if the device of this process's copy has ended before, and a task waits longer for its own.
sub detach ($name) {
    return Atoll::Proxmox::Device::detach($name) if !is_own($name);
    my $has_ended = Atoll::Proxmox::Device::has_ended($name);
    Atoll::Proxmox::Device::detach($name, seconds => PVE::RESTEnvironment->is_worker ? $FLUSH_SECONDS : undef);
    return $has_ended ? fail_as_ended($name) : undef;
}

sub fail_as_ended ($volume) {
    return fail("the device of $volume has ended, and may have lost writes");
}

# finish returns once a disk that this process has allocated is stored. Otherwise it ends the task,
# or dies outside of one. A running guest's QEMU flushes its own copy, and may use it already.
sub finish ($volume) {
    return if !is_own($volume) || Atoll::Proxmox::Device::has_writer($volume);
    if (!PVE::RESTEnvironment->is_worker) {
        delete $allocator{$volume};
        return store($volume, undef);
    }

    # Proxmox's handlers only die, which it would ignore here too.
    local @SIG{qw(HUP INT PIPE QUIT TERM)} = ('DEFAULT') x 5;
    say "Atoll: storing $volume, which waits while the cluster or a quota is full";
    return if eval { store($volume, $FLUSH_SECONDS); 1 };
    print {*STDERR} 'TASK ERROR: ', $@ =~ s/\n?\z/; remove this incomplete disk\n/r;
    return POSIX::_exit(1);
}

sub store ($volume, $seconds) {
    fail_as_ended($volume) if Atoll::Proxmox::Device::has_ended($volume);
    return Atoll::Proxmox::Device::flush($volume, $seconds);
}

1;
