#!/usr/bin/perl -T

# This stands for a daemon of Proxmox. Each line of input is a JSON array with a function of
# PVE::Storage and its arguments. Each line of output has the results or the error, and the warnings.

use v5.36;

use JSON::PP ();

# PVE::Storage loads these parts of Proxmox, but the calls here do not use them.
BEGIN {
    for my $module (qw(DataCenterConfig RADOS RPCEnvironment SSHInfo APIClient/LWP)) {
        $INC{"PVE/$module.pm"} = __FILE__;    ## no critic (RequireLocalizedPunctuationVars)
    }
}

use PVE::Cluster ();
use PVE::RESTEnvironment ();
use PVE::Storage ();
use PVE::API2::Storage::Config ();

local $ENV{PATH} = '/usr/sbin:/usr/bin:/sbin:/bin';
($PVE::Cluster::DIR) = $ARGV[0] =~ /(.*)/;

PVE::RESTEnvironment->init('priv');

# move_unused starts a task that makes qemu-server's calls for moving an unused disk, with "delete".
# Its source is a file, and its last flush has that many seconds.
sub move_unused (@args) {
    my ($source, $vmid, $seconds) = map { /(.*)/ } @args;
    my $move = sub (@) {
        local $SIG{__WARN__} = 'DEFAULT';
        local $Atoll::Proxmox::Copy::FLUSH_SECONDS = $seconds;
        my $cfg = PVE::Storage::config();
        my $volid = PVE::Storage::vdisk_alloc($cfg, 'vms', $vmid, 'raw', undef, (-s $source) / 1024);
        PVE::Storage::activate_volumes($cfg, [$volid]);
        PVE::Tools::run_command([qw(qemu-img convert -n -f raw -O raw --target-is-zero), $source, scalar PVE::Storage::path($cfg, $volid)]);
        eval { my $size = PVE::Storage::volume_size_info($cfg, $volid, 10); 1 } or warn $@;
        eval { PVE::Storage::deactivate_volumes($cfg, [$volid]); 1 } or warn $@;
        unlink $source;
    };
    return scalar PVE::RESTEnvironment->get->fork_worker('qmmove', $vmid, 'root@pam', $move);
}

# task returns a task's log, its status as Proxmox shows it, and its process while it runs.
sub task ($upid) {
    my ($task, $file) = PVE::Tools::upid_decode($upid);
    my $pid = PVE::ProcFSTools::check_process_running($task->{pid}, $task->{pstart}) ? $task->{pid} : 0;
    return { pid => 0 + $pid, log => PVE::Tools::file_get_contents($file), status => PVE::Tools::upid_read_status($upid) };
}

# "add" is what "pvesm add" calls, and "run" is root's shell.
my %OWN_CALLS = (
    add => sub (@args) { PVE::API2::Storage::Config->create(@args) },
    run => sub (@args) { PVE::Tools::run_command([map { /(.*)/ } @args], quiet => 1) },
    set_flush_seconds => sub ($seconds) { ($Atoll::Proxmox::Device::WAIT_SECONDS{flush}) = $seconds =~ /(\d+)/ },
    move_unused => \&move_unused,
    task => \&task,
);

# Streams are files here.
sub call ($function, @args) {
    return $OWN_CALLS{$function}->(@args) if $OWN_CALLS{$function};
    my $mode = { volume_export => '>', volume_import => '<' }->{$function};
    if ($mode) {
        my ($file) = shift(@args) =~ /(.*)/;
        open(my $stream, $mode, $file) or die "open $file: $!\n";    ## no critic (RequireBriefOpen)
        unshift @args, $stream;
    }
    return PVE::Storage->can($function)->(PVE::Storage::config(), @args);
}

my $json = JSON::PP->new->canonical;
STDOUT->autoflush(1);
while (my $line = readline STDIN) {
    my ($warnings, @results) = ('');
    local $SIG{__WARN__} = sub ($text) { $warnings .= $text };
    my $error = eval { @results = call(@{ $json->decode($line) }); 1 } ? '' : "$@";
    say $json->encode({ results => \@results, error => $error, warnings => $warnings });
}
