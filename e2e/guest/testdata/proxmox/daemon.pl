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
use PVE::Storage ();
use PVE::API2::Storage::Config ();

local $ENV{PATH} = '/usr/sbin:/usr/bin:/sbin:/bin';
($PVE::Cluster::DIR) = $ARGV[0] =~ /(.*)/;

# finish_copy does what qemu-server does between filling a disk and removing its source.
sub finish_copy ($volid) {
    my $size = eval { PVE::Storage::volume_size_info(PVE::Storage::config(), $volid, 10) };
    my $format = { size => { type => 'string', format => 'disk-size', optional => 1 } };
    return PVE::JSONSchema::print_property_string({ defined $size ? (size => $size) : () }, $format);
}

# "add" is what "pvesm add" calls. Streams are files here.
sub call ($function, @args) {
    return PVE::API2::Storage::Config->create(@args) if $function eq 'add';
    return finish_copy(@args) if $function eq 'finish_copy';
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
