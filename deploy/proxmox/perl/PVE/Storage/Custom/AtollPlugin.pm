package PVE::Storage::Custom::AtollPlugin;

# This is the storage type "atoll" of Proxmox VE. A storage is a directory of Atoll, a disk is a
# volume in it, and a snapshot is a version. docs/guide/proxmox.md is the manual.
#
# Proxmox's daemons run in taint mode, so each name and number passes a pattern before it reaches a
# command. Methods ignore further arguments, which later versions of the API may add.

use v5.36;

use Fcntl qw(O_RDONLY O_WRONLY);
use List::Util qw(any min);
use POSIX qw(ceil);
use Time::Local qw(timegm_modern);

use Atoll::Proxmox::Command qw(atoll fail);
use Atoll::Proxmox::Copy ();
use Atoll::Proxmox::Device ();
use Atoll::Proxmox::Fence ();
use Atoll::Proxmox::Stream ();
use PVE::Cluster ();
use PVE::INotify ();

use parent qw(PVE::Storage::Plugin);

my $NEWEST_API = 15;

# A volume's size is a multiple of this.
my $BLOCK_BYTES = 4096;

# Proxmox asks all storages in turn, so a slow answer delays the others.
my $QUERY_SECONDS = 5;

# The prefix keeps snapshots apart from Atoll's reserved names and from other versions.
my $SNAPSHOT_PREFIX = 'pve-';

# Clones and devices of a template use this version, which no snapshot's name can produce.
my $TEMPLATE_VERSION = 'pve.template';

# The lengths let a directory, a disk and a snapshot fit into the name of one file.
my $DIRECTORY = '(?!.{65})[A-Za-z0-9][A-Za-z0-9_.-]*(?:/[A-Za-z0-9][A-Za-z0-9_.-]*)*';
my $DISK = qr/\A((vm|base)-([1-9]\d{0,8})-[\w.-]{1,100})\z/a;
my $SNAPSHOT = qr/\A([\w-]{1,60})\z/a;

my %FEATURES = (
    disk => [qw(snapshot copy sparseinit template rename)],
    template => [qw(clone copy sparseinit)],
    snapshot => [qw(snapshot clone copy)],
);

# Configuration

# Proxmox refuses a plugin that claims a newer API than its own, and warns of an older one.
sub api (@) {
    return min(PVE::Storage::APIVER(), $NEWEST_API);
}

sub type (@) {
    return 'atoll';
}

sub plugindata (@) {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1, rootdir => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => {},
    };
}

sub properties (@) {
    return {
        directory => {
            description => 'The directory of Atoll that holds the disks.',
            type => 'string',
        },
    };
}

sub options (@) {
    return {
        directory => { fixed => 1 },
        map { $_ => { optional => 1 } } qw(nodes disable content format shared bwlimit),
    };
}

# Proxmox knows only of its own types that they are shared.
sub on_add_hook ($class, $storeid, $scfg, @) {
    directory($scfg);
    $scfg->{shared} = 1;
    return;
}

# Names

sub parse_volname ($class, $volname, @) {
    my ($name, $kind, $vmid) = $volname =~ $DISK
        or fail("'$volname' is not a valid name for a disk; use one like vm-100-disk-0");
    return ('images', $name, $vmid, undef, undef, $kind eq 'base', 'raw');
}

sub filesystem_path ($class, $scfg, $volname, $snapname = undef, @) {
    my $path = Atoll::Proxmox::Device::path(device_name($scfg, $volname, $snapname));
    my ($vtype, undef, $vmid) = $class->parse_volname($volname);
    return wantarray ? ($path, $vmid, $vtype) : $path;
}

sub directory ($scfg) {
    my ($directory) = $scfg->{directory} =~ /\A($DIRECTORY)\z/
        or fail("'$scfg->{directory}' is not a valid directory; use a name like pve or site/pve, "
            . 'of at most 64 letters, digits, dots, hyphens and underscores');
    return $directory;
}

sub volume_name ($scfg, $volname) {
    return directory($scfg) . '/' . (__PACKAGE__->parse_volname($volname))[1];
}

sub snapshot_name ($scfg, $volname, $snapname) {
    my ($checked) = $snapname =~ $SNAPSHOT or fail("'$snapname' is not a valid name for a snapshot");
    return volume_name($scfg, $volname) . "\@$SNAPSHOT_PREFIX$checked";
}

# device_name returns what is attached or cloned for a disk or one of its snapshots.
sub device_name ($scfg, $volname, $snapname) {
    return snapshot_name($scfg, $volname, $snapname) if length $snapname;
    return volume_name($scfg, $volname) . (is_template($volname) ? "\@$TEMPLATE_VERSION" : '');
}

sub is_template ($volname) {
    return (__PACKAGE__->parse_volname($volname))[5];
}

# new_name checks the name of a guest's new disk, or chooses one.
sub new_name ($class, $storeid, $scfg, $vmid, $name) {
    $name ||= $class->find_free_diskname($storeid, $scfg, $vmid, 'raw');
    my (undef, $checked, $owner) = $class->parse_volname($name);
    fail("the name of a new disk of guest $vmid must begin with vm-$vmid-, unlike '$name'")
        if $owner ne $vmid || is_template($name);
    return $checked;
}

# The storage

sub activate_storage ($class, $storeid, $scfg, $cache = {}, @) {
    my $directory = directory($scfg);
    $cache->{atoll} //= cluster_space();
    eval { Atoll::Proxmox::Fence::clear_own_records($directory); 1 } or warn $@;
    return;
}

sub status ($class, $storeid, $scfg, $cache = {}, @) {
    my ($total, $free) = @{ $cache->{atoll} // cluster_space() }{qw(total free)};
    detach_leftovers(directory($scfg));
    return ($total, $free, $total - $free, 1);
}

# Proxmox leaves some disks active, for example new ones, and does not deactivate them when their
# stopped guest moves away. They would slow its writes and block its rollbacks.
sub detach_leftovers ($directory) {
    my $guests = (PVE::Cluster::get_vmlist() // {})->{ids} // {};
    for my $volume (Atoll::Proxmox::Device::attached_in($directory)) {
        my (undef, undef, $vmid) = ($volume =~ s{.*/}{}r) =~ $DISK or next;
        next if !$guests->{$vmid} || $guests->{$vmid}{node} eq PVE::INotify::nodename();
        eval { Atoll::Proxmox::Device::detach_if_idle($volume); 1 } or warn $@;
    }
    return;
}

sub list_images ($class, $storeid, $scfg, $vmid = undef, $vollist = undef, @) {
    my $listing = atoll(['ls', directory($scfg)], allow => 'NOT_EXIST', seconds => $QUERY_SECONDS) // {};
    my @images;
    for my $entry (grep { $_->{kind} eq 'volume' } @{ $listing->{entries} // [] }) {
        my ($name, undef, $owner) = ($entry->{path} =~ s{.*/}{}r) =~ $DISK or next;
        my $volid = "$storeid:$name";
        next if $vollist ? !any { $_ eq $volid } @$vollist : defined $vmid && $owner ne $vmid;
        push @images, { volid => $volid, vmid => $owner, format => 'raw', usage($entry) };
    }
    return \@images;
}

sub volume_size_info ($class, $scfg, $storeid, $volname, $timeout = undef, @) {
    my $volume = volume_name($scfg, $volname);
    Atoll::Proxmox::Copy::finish($volume);
    my %usage = usage(atoll(['volume', 'info', $volume], seconds => number($timeout || $QUERY_SECONDS)));
    return wantarray ? ($usage{size}, 'raw', $usage{used} // 0, undef, $usage{ctime}) : $usage{size};
}

# cluster_space returns the bytes that media can use, after replication.
sub cluster_space () {
    my $status = atoll(['status'], seconds => $QUERY_SECONDS);
    fail("this host's server has lost contact with its cluster; see 'atoll status'") if $status->{stale};
    return { total => number($status->{usableTotalBytes}), free => number($status->{usableFreeBytes}) };
}

# A thin disk could be made on a full cluster, but its guest could not write.
sub require_space () {
    return if cluster_space()->{free} > 0;
    return fail("the cluster is full; add disks to it, or free space and run 'atoll trash purge --all'");
}

sub usage ($medium) {
    my ($year, $month, $day, @time) = $medium->{created} =~ /\A(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)/a;
    return (
        size => number($medium->{sizeBytes}),
        ctime => timegm_modern(reverse(@time), $day, $month - 1, $year),
        defined $medium->{mappedBytes} ? (used => number($medium->{mappedBytes})) : (),
    );
}

sub number ($text) {
    my ($number) = ($text // '') =~ /\A(\d{1,18}(?:\.\d+)?)\z/a or fail("'" . ($text // '') . "' is not a valid number");
    return 0 + $number;
}

sub whole_blocks ($bytes) {
    return sprintf '%.0f', ceil($bytes / $BLOCK_BYTES) * $BLOCK_BYTES;
}

# Disks

sub alloc_image ($class, $storeid, $scfg, $vmid, $format, $name, $kib, @) {
    fail("disks have the format raw, not $format") if $format ne 'raw';
    my $bytes = whole_blocks(number($kib) * 1024);
    $name = $class->new_name($storeid, $scfg, $vmid, $name);
    require_space();
    atoll(['volume', 'create', volume_name($scfg, $name), "${bytes}B"]);
    Atoll::Proxmox::Copy::begin(volume_name($scfg, $name));
    return $name;
}

# The volume goes into the trash with its snapshots, which Proxmox does not delete first.
sub free_image ($class, $storeid, $scfg, $volname, @) {
    atoll(['rm', release_with_snapshots($scfg, $volname, discard => 1)]);
    return;
}

sub volume_resize ($class, $scfg, $storeid, $volname, $size, $running = 0, $snapname = undef, @) {
    fail('a snapshot or template cannot be resized') if length $snapname || is_template($volname);
    my ($volume, $bytes) = (volume_name($scfg, $volname), whole_blocks(number($size)));
    atoll(['volume', 'resize', $volume, "${bytes}B"]);

    # Proxmox tells QEMU or resize2fs next, and both look at the device.
    Atoll::Proxmox::Device::await_size($volume, $bytes);
    return;
}

sub rename_volume ($class, $scfg, $storeid, $volname, $vmid, $name = undef, @) {
    fail("the template's disk $volname cannot be renamed") if is_template($volname);
    $name = $class->new_name($storeid, $scfg, $vmid // ($class->parse_volname($name))[2], $name);
    atoll(['mv', release_with_snapshots($scfg, $volname), volume_name($scfg, $name)]);
    return "$storeid:$name";
}

sub volume_has_feature ($class, $scfg, $feature, $storeid, $volname, $snapname = undef, @) {
    my $kind = length $snapname ? 'snapshot' : is_template($volname) ? 'template' : 'disk';
    return (any { $_ eq $feature } @{ $FEATURES{$kind} }) ? 1 : 0;
}

# release_with_snapshots frees a disk's name of its devices, and returns the volume.
sub release_with_snapshots ($scfg, $volname, %options) {
    my $volume = volume_name($scfg, $volname);
    Atoll::Proxmox::Device::detach($_) for Atoll::Proxmox::Device::attached_versions($volume);
    Atoll::Proxmox::Fence::release($volume, %options);
    return $volume;
}

# Devices

sub map_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    return Atoll::Proxmox::Device::attach(device_name($scfg, $volname, $snapname));
}

sub unmap_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    Atoll::Proxmox::Copy::detach(device_name($scfg, $volname, $snapname));
    return 1;
}

sub activate_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    $class->map_volume($storeid, $scfg, $volname, $snapname);
    return 1;
}

sub deactivate_volume ($class, $storeid, $scfg, $volname, $snapname = undef, @) {
    return $class->unmap_volume($storeid, $scfg, $volname, $snapname);
}

# Snapshots

sub volume_snapshot ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $version = snapshot_name($scfg, $volname, $snapname);
    Atoll::Proxmox::Device::flush(volume_name($scfg, $volname));
    atoll(['snapshot', $version]);
    return;
}

# Proxmox also calls this after a snapshot has failed, so a missing one is no error.
sub volume_snapshot_delete ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $version = snapshot_name($scfg, $volname, $snapname);
    Atoll::Proxmox::Device::detach($version);
    atoll(['rm', $version], allow => 'NOT_EXIST');
    return;
}

# Proxmox asks this before it stops the guest.
sub volume_rollback_is_possible ($class, $scfg, $storeid, $volname, $snapname, @) {
    atoll(['volume', 'info', snapshot_name($scfg, $volname, $snapname)]);
    Atoll::Proxmox::Fence::hosts_to_fence(volume_name($scfg, $volname));
    return 1;
}

# Without --discard, each rollback would leave a version that Proxmox cannot see.
sub volume_snapshot_rollback ($class, $scfg, $storeid, $volname, $snapname, @) {
    my $version = snapshot_name($scfg, $volname, $snapname);
    Atoll::Proxmox::Fence::release(volume_name($scfg, $volname), discard => 1);
    atoll(['restore', $version, '--discard']);
    return;
}

# A container's file system has its cache in this host's kernel.
sub volume_snapshot_needs_fsfreeze (@) {
    return 1;
}

# Templates

sub create_base ($class, $storeid, $scfg, $volname, @) {
    fail("$volname already belongs to a template") if is_template($volname);
    return make_template($scfg, $volname, $volname =~ s/\Avm-/base-/r);
}

# A clone's name does not mention its template, because it keeps its data if that is removed.
sub clone_image ($class, $scfg, $storeid, $volname, $vmid, $snapname = undef, @) {
    fail("a linked clone needs a template or a snapshot, and $volname is neither")
        if !length $snapname && !is_template($volname);
    my $name = $class->new_name($storeid, $scfg, $vmid, undef);
    require_space();
    atoll(['clone', device_name($scfg, $volname, $snapname), volume_name($scfg, $name)]);
    return $name;
}

# make_template renames last, so that the disk keeps its name if any step fails.
sub make_template ($scfg, $volname, $template) {
    my $volume = release_with_snapshots($scfg, $volname);
    atoll(['rm', "$volume\@$TEMPLATE_VERSION"], allow => 'NOT_EXIST');
    atoll(['snapshot', "$volume\@$TEMPLATE_VERSION"]);
    atoll(['mv', $volume, volume_name($scfg, $template)]);
    return $template;
}

# Streams, for offline moves

sub volume_export_formats ($class, $scfg, $storeid, $volname, $snapname = undef, $base = undef, $history = 0, @) {
    return defined $base || $history ? () : ('raw+size');
}

sub volume_import_formats ($class, @args) {
    return $class->volume_export_formats(@args);
}

sub volume_export ($class, $scfg, $storeid, $stream, $volname, $format, $snapname, $base, $history, @) {
    require_raw_stream($format, $base, $history);
    my $name = device_name($scfg, $volname, $snapname);
    my $was_attached = Atoll::Proxmox::Device::is_attached($name);
    Atoll::Proxmox::Device::attach($name);
    my $error = failure_of(sub {
        my $device = Atoll::Proxmox::Device::open_device($name, O_RDONLY);
        Atoll::Proxmox::Stream::write_disk($stream, $device, Atoll::Proxmox::Device::size($name));
    });
    Atoll::Proxmox::Device::detach($name) if !$was_attached;
    die $error if $error;
    return;
}

sub volume_import ($class, $scfg, $storeid, $stream, $volname, $format, $snapname, $base, $history, $may_rename, @) {
    require_raw_stream($format, $base, $history);
    my (undef, $wanted, $vmid, undef, undef, $template) = $class->parse_volname($volname);
    my $taken = @{ $class->list_images($storeid, $scfg, undef, ["$storeid:$wanted"]) };
    fail("$wanted already exists in storage $storeid") if $taken && !$may_rename;

    my $bytes = Atoll::Proxmox::Stream::read_size($stream);
    my $name = $taken || $template ? undef : $wanted;
    $name = $class->alloc_image($storeid, $scfg, $vmid, 'raw', $name, ceil($bytes / 1024));
    my $error = failure_of(sub {
        fill(volume_name($scfg, $name), $stream, $bytes);
        $name = make_template($scfg, $name, $taken ? $name =~ s/\Avm-/base-/r : $wanted) if $template;
    });
    return "$storeid:$name" if !$error;

    my $cleanup = failure_of(sub { atoll(['rm', release_with_snapshots($scfg, $name, discard => 1), '--now', '--yes']) });
    warn $cleanup if $cleanup;
    die $error;
}

sub fill ($volume, $stream, $bytes) {
    Atoll::Proxmox::Device::attach($volume);
    my $device = Atoll::Proxmox::Device::open_device($volume, O_WRONLY);
    Atoll::Proxmox::Stream::read_disk($stream, $device, $bytes);
    close $device;
    Atoll::Proxmox::Copy::detach($volume);
    return;
}

sub require_raw_stream ($format, $base, $history) {
    fail("disks move as raw+size, not as $format") if $format ne 'raw+size';
    fail('a disk cannot move with its snapshots; delete them first') if defined $base || $history;
    return;
}

# failure_of runs code, and returns its error or an empty string.
sub failure_of ($code) {
    return eval { $code->(); 1 } ? '' : $@;
}

1;
