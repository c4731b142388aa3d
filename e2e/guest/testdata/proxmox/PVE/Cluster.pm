package PVE::Cluster;

# This replaces Proxmox's cluster file system by a directory that all hosts see. The file "members"
# says which hosts are online. One call runs at a time, so nothing is locked.

use v5.36;

use Exporter qw(import);
use JSON::PP ();

use PVE::Tools ();

our @EXPORT_OK = qw(cfs_register_file cfs_read_file cfs_write_file cfs_lock_file);
our $DIR;

my %codecs;

sub cfs_register_file ($name, $parse, $write = undef) {
    $codecs{$name} = { parse => $parse, write => $write };
    return;
}

sub cfs_read_file ($name) {
    return $codecs{$name}{parse}->($name, -e "$DIR/$name" ? PVE::Tools::file_get_contents("$DIR/$name") : '');
}

sub cfs_write_file ($name, $data) {
    return PVE::Tools::file_set_contents("$DIR/$name", $codecs{$name}{write}->($name, $data));
}

# As in Proxmox, the caller finds an error in $@.
sub cfs_lock_file ($name, $timeout, $code, @args) {
    my $result = eval { $code->(@args) };
    return $result;
}

sub cfs_lock_storage (@args) {
    return cfs_lock_file(@args);
}

sub get_members () {
    return JSON::PP::decode_json(PVE::Tools::file_get_contents("$DIR/members"));
}

sub check_cfs_quorum (@) {
    my @members = values %{ get_members() };
    return 2 * grep({ $_->{online} } @members) > @members;
}

# The configuration of one guest is on the second host.
sub get_vmlist () {
    return { ids => { 103 => { node => 'pve2', type => 'qemu' } } };
}

1;
