package Atoll::Proxmox::FailedSize;

# This value stands for the size of a disk that has lost writes. Every use of it dies.
#
# Proxmox fills a new disk with "qemu-img convert", which never flushes, and then only asks for its
# size. It ignores an error of that call, and may go on to remove the source. But it undoes the move
# if it cannot write the size into the guest's configuration.

use v5.36;

use overload map { $_ => \&refuse } qw("" 0+ bool nomethod);

sub new ($class, $error) {
    return bless { error => $error }, $class;
}

sub refuse ($self, @) {
    die $self->{error};
}

1;
