package Atoll::Proxmox::Fence;

# Atoll records each host that has a volume attached, and refuses to remove, rename or roll back
# that volume. This module clears the records that no running guest can be behind.

use v5.36;

use List::Util qw(any uniq);
use POSIX ();

use PVE::Cluster ();
use Atoll::Proxmox::Command qw(atoll fail);
use Atoll::Proxmox::Device ();

sub this_host () {
    return (POSIX::uname())[1];
}

# hosts_to_fence returns the hosts that have a volume attached. It dies unless each is this host,
# or one that Proxmox lists as offline.
sub hosts_to_fence ($volume) {
    my @hosts = uniq map { $_->{host} } @{ atoll(['volume', 'info', $volume])->{attachments} };
    for my $host (grep { $_ ne this_host() } @hosts) {
        my $member = (PVE::Cluster::get_members() // {})->{ $host =~ s/\..*//r };
        my $attached = "$volume is attached on $host";
        fail("$attached, which is not in this Proxmox cluster; detach it there, "
                . "or if that host is dead, run 'atoll volume fence $volume --host $host'")
            if !$member;
        fail("$attached, which is online; if no guest uses it there, run 'atoll volume detach $volume' on $host")
            if $member->{online};

        # To a host that is cut off, all the others seem to be offline.
        fail("$attached, and without quorum Proxmox cannot tell whether that host is dead")
            if !PVE::Cluster::check_cfs_quorum(1);
    }
    return @hosts;
}

# release leaves a volume without writable devices, or dies and fences nothing. Its options are those of detach.
sub release ($volume, %options) {
    Atoll::Proxmox::Device::detach($volume, %options);
    fence($volume, $_) for hosts_to_fence($volume);
    return;
}

# clear_own_records clears the records that this host has left in a directory, since no other host
# would while it is online. It has work only after a reboot or a failed detachment.
sub clear_own_records ($directory) {
    my $done = Atoll::Proxmox::Device::checked_file($directory);
    return if -e $done;
    for my $listed (@{ atoll(['volume', 'ls'], seconds => 5)->{volumes} }) {
        my ($volume) = $listed->{name} =~ m{\A(\Q$directory\E/(?:vm|base)-[\w.-]+)\z}a or next;
        next if !own_attachments($listed);
        my $lock = Atoll::Proxmox::Device::lock_device($volume);
        next if Atoll::Proxmox::Device::is_attached($volume);
        my @own = own_attachments(atoll(['volume', 'info', $volume]));
        fence($volume, this_host()) if @own && !any { $_->{connected} } @own;
    }
    open(my $handle, '>', $done) or fail("cannot create $done: $!");
    close $handle;
    return;
}

sub own_attachments ($info) {
    return grep { $_->{host} eq this_host() } @{ $info->{attachments} };
}

sub fence ($volume, $host) {
    my ($checked) = $host =~ /\A(\w[\w.-]*)\z/a or fail("'$host' is not a host name");
    atoll(['volume', 'fence', $volume, '--host', $checked]);
    return;
}

1;
