package Atoll::Proxmox::Stream;

# This module reads and writes Proxmox's stream format "raw+size": a disk's size in bytes as a
# little-endian number of 64 bits, and then its contents.

use v5.36;

use Fcntl qw(SEEK_CUR);
use List::Util qw(min);

use Atoll::Proxmox::Command qw(fail);

my $CHUNK_BYTES = 1 << 20;

sub read_size ($stream) {
    return unpack 'Q<', read_exactly($stream, 8);
}

# read_disk copies the contents to a blank device. Zeros take no space.
sub read_disk ($stream, $device, $bytes) {
    while ($bytes > 0) {
        my $chunk = read_exactly($stream, min($bytes, $CHUNK_BYTES));
        if ($chunk =~ /[^\0]/) {
            write_all($device, $chunk);
        } else {
            sysseek($device, length $chunk, SEEK_CUR) or fail("cannot seek in the disk: $!");
        }
        $bytes -= length $chunk;
    }
    return;
}

sub write_disk ($stream, $device, $bytes) {
    write_all($stream, pack 'Q<', $bytes);
    for (; $bytes > 0; $bytes -= $CHUNK_BYTES) {
        write_all($stream, read_exactly($device, min($bytes, $CHUNK_BYTES)));
    }
    return;
}

sub read_exactly ($handle, $bytes) {
    my $data = '';
    while (length $data < $bytes) {
        my $count = sysread $handle, $data, $bytes - length $data, length $data;
        next if !defined $count && $!{EINTR};
        fail(defined $count ? "the disk's data ends early" : "cannot read the disk's data: $!") if !$count;
    }
    return $data;
}

sub write_all ($handle, $data) {
    for (my $done = 0; $done < length $data;) {
        my $count = syswrite $handle, $data, length($data) - $done, $done;
        fail("cannot write the disk's data: $!") if !defined $count && !$!{EINTR};
        $done += $count // 0;
    }
    return;
}

1;
