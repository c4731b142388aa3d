package Atoll::Proxmox::Command;

# This module runs programs, above all atoll, which finds this host's server at its local socket.
# What it returns is tainted.

use v5.36;

use Exporter qw(import);
use JSON::PP ();

use PVE::Tools ();

our @EXPORT_OK = qw(atoll fail run_abandonable);

my $PROGRAM = '/usr/bin/atoll';

# Proxmox gives up a storage's lock after 60 seconds.
my $DEFAULT_SECONDS = 40;

# The program is killed if it overruns its own timeout by this much.
my $GRACE_SECONDS = 5;

# Each program starts through this command, which closes the descriptors that Proxmox lets it inherit. Otherwise a
# device's helper would keep a task's control pipe open, and "qm" would wait for it.
our @LAUNCHER = (
    '/usr/bin/perl', '-MPOSIX=', '-e',
    'POSIX::close($_) for grep { $_ > 2 } map { /(\d+)$/ } glob "/proc/self/fd/*"; exec { $ARGV[0] } @ARGV; exit 127',
);

# fail dies with one line, which Proxmox shows as the result of a task.
sub fail ($text) {
    die 'Atoll: ' . ($text =~ s/\s*\n\s*/; /gr) . "\n";
}

# atoll runs a command, and returns its JSON or dies with its error. It returns undef for the error
# whose code is the option "allow". The option "seconds" bounds the wait for the server.
sub atoll ($args, %options) {
    my $seconds = $options{seconds} // $DEFAULT_SECONDS;
    my ($output, @errors) = ('');
    my $status = eval {
        PVE::Tools::run_command(
            [@LAUNCHER, $PROGRAM, @$args, '--output', 'json', '--quiet', '--timeout', "${seconds}s"],
            outfunc => sub ($line) { $output .= "$line\n" },
            errfunc => sub ($line) { push @errors, $line },
            timeout => $seconds + $GRACE_SECONDS,
            noerr => 1,
        );
    };
    my $command = "'atoll @$args'";
    if (!defined $status) {
        chomp(my $cause = $@);
        fail($cause =~ /got timeout/ ? "$command got no answer in $seconds seconds" : $cause);
    }

    my ($error) = grep { ref eq 'HASH' } map { decode($_)->{error} } @errors;
    if ($error) {
        return if $error->{code} eq ($options{allow} // '');
        fail(explain($error));
    }

    # "status" answers, and also exits with an error, while the cluster is degraded.
    my $answer = decode($output);
    return $answer if %$answer || ($status == 0 && $output =~ /\A(?:\{\})?\s*\z/);
    fail("cannot run $PROGRAM; install the package atoll on this host") if $status == 127 && !-x $PROGRAM;
    return fail("$command gave no valid answer (exit status $status)" . join('', map { ": $_" } @errors));
}

# run_abandonable runs a program that cannot be killed while it waits for a device. It returns the program's
# error, an empty string for success, or undef if it has not finished. Proxmox waits for what it has killed
# after a timeout, so setsid stands in between.
sub run_abandonable ($seconds, @command) {
    my @errors;
    my $status = eval {
        PVE::Tools::run_command(
            [@LAUNCHER, '/usr/bin/setsid', '--fork', '--wait', @command],
            errfunc => sub ($line) { push @errors, $line },
            timeout => $seconds,
            noerr => 1,
        );
    };
    return if ($status // -1) < 0;
    return $status ? join('; ', @errors) || "exit status $status" : '';
}

# decode returns a JSON object, or an empty one for any other text.
sub decode ($text) {
    my $value = eval { JSON::PP->new->decode($text) };
    return ref $value eq 'HASH' ? $value : {};
}

sub explain ($error) {
    return "this host's server does not answer; see 'systemctl status atoll' ($error->{message})"
        if $error->{code} eq 'UNREACHABLE' && $error->{message} =~ /api\.sock/;
    return $error->{message} . ($error->{hint} ? "; $error->{hint}" : '');
}

1;
