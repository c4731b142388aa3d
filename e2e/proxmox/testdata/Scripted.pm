package Scripted;

# This module stands for the few parts of Proxmox that the plugin calls, and for the program atoll.
# Like the real program's output, its answers are tainted, and it refuses tainted arguments.

use v5.36;

use Exporter qw(import);
use JSON::PP ();
use Scalar::Util qw(tainted);
use Test::More;

our @EXPORT_OK = qw(runs fails error taint);
our ($API, $QUORUM, $TASK, %MEMBERS, %GUESTS) = (15, 1);

my (@script, @unexpected);

BEGIN {
    $INC{"PVE/$_.pm"} = __FILE__ for qw(Tools Cluster INotify RESTEnvironment Storage/Plugin);    ## no critic (RequireLocalizedPunctuationVars)
}

sub PVE::Storage::APIVER () { return $API }
sub PVE::Cluster::get_members () { return \%MEMBERS }
sub PVE::Cluster::get_vmlist () { return { ids => \%GUESTS } }
sub PVE::INotify::nodename () { return 'here' }
sub PVE::RESTEnvironment::is_worker (@) { return $TASK }
sub PVE::Cluster::check_cfs_quorum (@) { return $QUORUM }
sub PVE::Storage::Plugin::find_free_diskname ($class, $storeid, $scfg, $vmid, @) { return "vm-$vmid-disk-9" }

# An answer is a value for standard output, undef for none, or a function that acts and returns the exit status.
sub PVE::Tools::run_command ($argv, %io) {
    die "Insecure dependency in exec\n" if grep { tainted($_) } @$argv, $io{timeout};
    my @launcher = splice @$argv, 0, scalar @Atoll::Proxmox::Command::LAUNCHER;
    die "no launcher\n" if "@launcher" ne "@Atoll::Proxmox::Command::LAUNCHER";
    my $command = $argv->[0] =~ /setsid/ ? "$argv->[3] for $io{timeout}s" : join ' ', @$argv[1 .. $#$argv - 5];
    my ($expected, $answer) = splice @script, 0, 2;
    if ($command ne ($expected // '')) {
        push @unexpected, $command;
        die "unexpected command\n";
    }
    return $answer->(%io) if ref $answer eq 'CODE';
    $io{outfunc}->(taint(JSON::PP::encode_json($answer))) if $answer;
    return 0;
}

sub taint ($text) {
    return $text . substr $ARGV[0], 0, 0;
}

# error returns the answer of a command that fails.
sub error ($code, $message = 'refused', $hint = undef) {
    return sub (%io) {
        $io{errfunc}->(taint(JSON::PP::encode_json({ error => { code => $code, message => $message, hint => $hint } })));
        return 1;
    };
}

# runs checks that code gives exactly these commands, each followed by its answer, and returns its results.
sub runs ($what, $code, @commands) {
    my ($error, @results) = play($what, $code, @commands);
    is($error, '', "$what succeeds");
    return wantarray ? @results : $results[0];
}

# fails is like runs, for code that must die with one line that has these words.
sub fails ($words, $code, @commands) {
    my ($error) = play($words, $code, @commands);
    return like($error, qr/\AAtoll: [^\n]*\Q$words\E[^\n]*\n\z/, "'$words' is the error");
}

sub expect (@commands) {
    @script = @commands;
    @unexpected = ();
    return;
}

sub play ($what, $code, @commands) {
    expect(@commands);
    my @results;
    my $error = eval { @results = $code->(); 1 } ? '' : $@;
    is_deeply({ missing => \@script, unexpected => \@unexpected }, { missing => [], unexpected => [] }, "commands of: $what")
        or diag("unexpected: @unexpected");
    return ($error, @results);
}

1;
