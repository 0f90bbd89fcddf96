package Petal::Command;

# Runs `petal ... --json` for the Proxmox VE storage plugin, without a shell and with a time limit. It works under
# `perl -T` if the arguments are untainted. What it returns is tainted.

use strict;
use warnings;

use IO::Select;
use List::Util qw(max min);
use POSIX ();
use Time::HiRes qw(clock_gettime sleep CLOCK_MONOTONIC);

our $PROGRAM = 'petal';
our $PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin';

# Proxmox VE aborts an operation that holds the lock of a storage for 60 s.
our $LIMIT = 50;
# How long a refusal may last that ends by itself, as during an election or after a logout. In seconds.
our $PATIENCE = 15;

my $json = (eval { require JSON::XS; 'JSON::XS' } // do { require JSON::PP; 'JSON::PP' })->new;

sub now { return clock_gettime(CLOCK_MONOTONIC) }

# new(nodes => ADDRESSES, token_file => PATH) or new(nodes => ADDRESSES, token => TEXT)
sub new {
    my ($class, %cluster) = @_;
    return bless {%cluster}, $class;
}

# within(SECONDS) gives all later commands one time limit together. Until it is reached, they are repeated after every
# failure that may end by itself, including an API that cannot be reached.
sub within {
    my ($self, $seconds) = @_;
    $self->{end} = now() + $seconds;
}

# run(\@arguments, %options) returns the command's decoded output, or dies with its message and hint. The options are:
#
#   accept  kinds of errors, such as not_found, for which run returns undef instead
#   fresh   do not accept the answer of a node that has no quorum
#   limit   seconds for the command and its repetitions
#   once    never repeat the command
#   done    see below
#   warn    a function that receives the text and the code of each warning, instead of the task's log
#
# If petal is killed or loses its node, the change may have been made. run then repeats the command once, so every
# command must be safe to repeat. A command that fails the second time because the first has succeeded needs the
# option done: a function that reports whether the change has been made.
sub run {
    my ($self, $arguments, %options) = @_;
    my ($began, $lost) = (now(), 0);
    my $end = min($began + ($options{limit} // $LIMIT), $self->{end} // ());
    my $warn = $options{warn} // sub { warn "$_[0]\n" };
    $self->@{qw(kind code)} = ('', '');
    while (1) {
        my $stale;
        my ($result, $error) = $self->attempt($arguments, $end, sub { $options{fresh} && $_[1] eq 'no_quorum' ? ($stale = 1) : $warn->(@_) });
        $error = { kind => 'unavailable', message => 'the cluster has no quorum' } if $stale;
        return $result if !$error;

        my ($kind, $message, $code) = ($error->@{qw(kind message)}, $error->{code} // '');
        return undef if grep { $_ eq $kind } ($options{accept} // [])->@*;
        return undef if $lost && $options{done} && $kind =~ /^(exists|not_found)$/ && $options{done}->();
        # Proxmox VE knows that no guest uses the volume, so a host that has left without a logout has crashed or was fenced.
        if ($code eq 'host_absent' && !$options{once} && !grep { $_ eq '--force' } @$arguments) {
            $arguments = [@$arguments, '--force'];
            next;
        }
        if (!$options{once} && now() + 1 < $end) {
            next if $kind =~ /^(killed|unreachable)$/ && !$lost++;
            my $passing = $kind eq 'unavailable' || $code eq 'has_sessions' || $code eq 'node_silent';
            if ($self->{end} ? $passing || $kind eq 'unreachable' : $passing && now() < $began + $PATIENCE) {
                $lost ||= $kind eq 'unavailable'; # a node may lose its quorum after it has proposed the change
                sleep 0.5;
                next;
            }
        }
        # Petal's hint would be --force, which Proxmox VE does not offer.
        $error->{hint} = 'if no guest uses the disk, run `petal detach` on the host that `petal attach --list` shows it on'
            if $code eq 'has_sessions';
        $self->@{qw(kind code)} = ($kind, $code);
        die "petal: $message" . ($error->{hint} ? " ($error->{hint})" : '') . "\n";
    }
}

# kind and code describe the error with which the last run has died, because Proxmox VE expects errors to be plain text.
# Both are '' if the run has succeeded, or if a signal has stopped the task.
sub kind { my ($self) = @_; return $self->{kind} // '' }
sub code { my ($self) = @_; return $self->{code} // '' }

# unanswered reports whether the last run has died without a decision of the cluster. A change may then still be made.
sub unanswered { my ($self) = @_; return scalar($self->kind =~ /^(timeout|killed|unreachable|unavailable)$/) }

# attempt runs the command once, and returns its result or undef and an error.
sub attempt {
    my ($self, $arguments, $end, $warn) = @_;
    my ($status, $output, $log) = now() < $end ? $self->capture($arguments, $end) : ();
    my $name = join(' ', grep { defined } $arguments->@[0, 1]);
    return (undef, { kind => 'timeout', message => "`$name` did not finish in time", hint => "check the nodes $self->{nodes}" })
        if !defined($status);
    return (undef, { kind => 'killed', message => "`$name` was killed by signal " . ($status & 127) }) if $status & 127;

    my $error;
    for my $line (split(/\n/, $log)) {
        my $report = $line =~ /^\{/ && eval { $json->decode($line) } || { note => $line };
        $report->{kind} ? ($error = $report) : $warn->('petal: ' . ($report->{note} // $line), $report->{code} // '');
    }
    if ($error && $error->{kind} eq 'damage' && $name eq 'snapshot clone') { # the clone exists, and has what is left
        $warn->("petal: $error->{message}", '');
        $status = 0;
    }
    return (undef, $error) if $status && $error;

    # `petal status` prints its result, and exits with 1 if the cluster has a problem.
    my $result = !$status || $arguments->[0] eq 'status' ? eval { $json->decode($output) } : undef;
    return $result if ref($result);
    return (undef, { kind => 'failed', message => "`$name` gave no result, and exited with status " . ($status >> 8) });
}

# capture returns the command's wait status, standard output and standard error, or nothing if the time is up.
sub capture {
    my ($self, $arguments, $end) = @_;
    my @command = ($PROGRAM, @$arguments, '--json', '--node', $self->{nodes});
    push @command, '--token-file', $self->{token_file} if !defined($self->{token});

    pipe(my $output, my $output_end) && pipe(my $log, my $log_end) or die "cannot create a pipe: $!\n";
    my $pid = fork() // die "cannot start petal: $!\n";
    if (!$pid) {
        eval {
            %ENV = (PATH => $PATH, defined($self->{token}) ? (PETAL_ACCESS_TOKEN => $self->{token}) : ());
            POSIX::dup2(fileno($output_end), 1);
            POSIX::dup2(fileno($log_end), 2);
            POSIX::dup2(POSIX::open('/dev/null'), 0);
            no warnings 'exec';
            exec { $command[0] } @command or die "$!; is the package petal-client installed?\n";
        };
        my $why = "cannot run $PROGRAM: $@";
        POSIX::write(2, $why, length($why));
        POSIX::_exit(127); # the destructors of the daemon must not run in this process
    }
    close($output_end);
    close($log_end);

    my %text = ($output => '', $log => '');
    my $open = IO::Select->new($output, $log);
    # A signal handler of Proxmox VE may die here, to stop a task. The command must not outlive that.
    eval {
        while ($open->count && now() < $end) {
            for my $pipe ($open->can_read(max(0, $end - now()))) {
                my $count = sysread($pipe, $text{$pipe}, 65536, length($text{$pipe}));
                $open->remove($pipe) if !$count && (defined($count) || !$!{EINTR});
            }
        }
    };
    my $interrupted = $@;
    kill('KILL', $pid) if $open->count;
    local $?;
    waitpid($pid, 0);
    my $status = $?;
    die $interrupted if $interrupted;
    return $open->count ? () : ($status, $text{$output}, $text{$log});
}

1;
