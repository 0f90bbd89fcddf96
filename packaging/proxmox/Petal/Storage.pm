package Petal::Storage;

# The volumes of one Proxmox VE storage, as disks of a petal cluster. It knows nothing of Proxmox's own modules.
#
# A volume is a disk whose name begins with the storage's prefix. Each disk has its own target, which admits the
# petal host PREFIXhosts, with CHAP. A snapshot is read through a "view": a read-only clone that belongs to one host.
#
# A snapshot that petal refuses to delete, because it is locked, stays in petal but is "abandoned": the storage no longer
# has it. Since it keeps its name, the next snapshot of that name is refused (see free_name), or called NAME:pve2 in petal.
#
# Every method may be interrupted and called again. Names must have passed `checked`.

use strict;
use warnings;

use Digest::SHA qw(sha256_hex);
use Exporter qw(import);
use Fcntl qw(SEEK_END);
use List::Util qw(first uniq);
use Time::HiRes ();
use Time::Local qw(timegm);

use Petal::Claims;
use Petal::Command;

our @EXPORT_OK = qw(checked);

our $INITIATOR_FILE = '/etc/iscsi/initiatorname.iscsi';
our $DEVICES = '/dev/disk/petal';
our $ATTACH_TIMEOUT = 60; # seconds

use constant BASE => 'pve:base'; # the snapshot from which a template is cloned; Proxmox VE allows no colon in a name

our %PATTERNS = (
    'volume name' => qr/(?:vm|base)-[0-9]{1,9}-[A-Za-z0-9][A-Za-z0-9._+-]{0,99}/,
    'snapshot name' => qr/[A-Za-z0-9][A-Za-z0-9._+-]{0,62}/,
    'storage ID' => qr/[A-Za-z][A-Za-z0-9._-]*/,
    'petal-nodes' => qr/[A-Za-z0-9\[][A-Za-z0-9\[\].,;:%\/ _-]{0,4095}/,
    'petal-prefix' => qr/[a-z0-9][a-z0-9._-]{0,31}/,
    'petal-scheme' => qr/stripe|mirror3?|parity:[248]\+[12]/,
    'petal-home' => qr/none|auto|follow/,
    'class' => qr/[a-z0-9][a-z0-9._-]{0,62}/,
    'disk name' => qr/[a-z0-9][a-z0-9._-]{0,62}/,
    'iSCSI name' => qr/[A-Za-z0-9][A-Za-z0-9.:_-]{0,222}/,
    'number' => qr/[0-9]{1,19}/,
    'UUID' => qr/[0-9a-f-]{36}/,
);

# checked(KIND, TEXT) returns the text untainted, or dies if it is not of that kind.
sub checked {
    my ($kind, $text) = @_;
    return $1 if ($text // '') =~ /\A($PATTERNS{$kind})\z/;
    die "'" . ($text // '') . "' is not a valid $kind for petal\n";
}

# new(\%configuration, %token) takes the section of storage.cfg, and the token as for Petal::Command. Methods that deal
# with snapshots also need abandoned => DIRECTORY, which all hosts must share.
sub new {
    my ($class, $config, %token) = @_;
    my $self = {
        abandoned => delete($token{abandoned}),
        petal => Petal::Command->new(nodes => checked('petal-nodes', $config->{'petal-nodes'}), %token),
        prefix => checked('petal-prefix', $config->{'petal-prefix'}),
    };
    for my $option (qw(scheme home class sealed-class)) {
        my $value = $config->{"petal-$option"} // next;
        $self->{placement}{$option} = checked($option =~ /class/ ? 'class' : "petal-$option", lc($value));
    }
    return bless $self, $class;
}

sub petal { my $self = shift; return $self->{petal}->run(@_) }
sub within { my ($self, $seconds) = @_; $self->{petal}->within($seconds); return $self }
sub group { my ($self) = @_; return "$self->{prefix}hosts" }
sub digest { return substr(sha256_hex(join("\0", @_)), 0, 12) }
sub unique { return digest($$, Time::HiRes::time(), rand()) }

sub initiator {
    open(my $file, '<', $INITIATOR_FILE) or die "cannot read $INITIATOR_FILE: $!; is open-iscsi installed?\n";
    my ($name) = map { /^\s*InitiatorName\s*=\s*(\S+)/ } <$file>;
    return checked('iSCSI name', $name // die "$INITIATOR_FILE has no InitiatorName; start iscsid once\n");
}

# disk(VOLUME, SNAPSHOT) returns the name of the disk of a volume, or of this host's view of a snapshot. A volume's
# name may have capitals and be too long for a disk. It is then abbreviated, and the label "pve" has the true name.
sub disk {
    my ($self, $volume, $snapshot) = @_;
    return "$self->{prefix}view." . digest($volume, $snapshot, initiator()) if defined($snapshot);
    my $name = $self->{prefix} . $volume;
    return $name if $volume =~ /\A[a-z0-9-]+\z/ && length($name) <= 63;
    return substr($self->{prefix} . (lc($volume) =~ tr/a-z0-9-/-/cr), 0, 50) . '.' . digest($volume);
}

sub device { my $self = shift; return "$DEVICES/" . $self->disk(@_) }

# describe returns the volume that a disk holds, or nothing. The label is not needed unless the name is abbreviated,
# so a disk that is restored from a backup or under another name is a volume too.
sub describe {
    my ($self, $disk) = @_;
    for my $name ($disk->{labels}{pve} // (), substr($disk->{name}, length($self->{prefix}))) {
        my ($volume) = $name =~ /\A($PATTERNS{'volume name'})\z/;
        next if !defined($volume) || $self->disk($volume) ne $disk->{name};
        my ($size, $used) = map { 0 + checked('number', $_) } $disk->@{qw(size used)};
        my $loss = $disk->{health}{data_lost} ? "DATA LOST: see `petal disk show " . $self->disk($volume) . '`' : undef;
        return { name => $volume, size => $size, used => $used < $size ? $used : $size, created => seconds($disk->{created}), loss => $loss };
    }
    return;
}

# seconds converts a time in the format of RFC 3339 to Unix time.
sub seconds {
    my ($year, $month, $day, $hour, $minute, $second, $sign, $hours, $minutes) =
        $_[0] =~ /\A(\d+)-(\d+)-(\d+)T(\d+):(\d+):(\d+)[.\d]*(?:Z|([+-])(\d+):(\d+))\z/ or die "petal has reported the time '$_[0]'\n";
    my $offset = $sign ? "${sign}60" * (60 * $hours + $minutes) : 0;
    return timegm($second, $minute, $hour, $day, $month - 1, $year) - $offset;
}

# volumes describes all volumes, with one request.
sub volumes {
    my ($self) = @_;
    return map { $self->describe($_) } $self->petal([qw(disk list --prefix), $self->{prefix}])->@*;
}

sub volume {
    my ($self, $volume, %options) = @_;
    return $self->describe($self->petal([qw(disk show), $self->disk($volume)], %options));
}

# measure is like volume, but an attached volume does not depend on the API: if that has not answered after a few seconds,
# the device tells the size. Proxmox VE asks for the size of a cloud-init drive whenever its guest starts.
sub measure {
    my ($self, $volume, $seconds) = @_;
    my $attached = -e $self->device($volume);
    my $found = eval { $self->volume($volume, limit => $attached ? 3 : $seconds) };
    return $found if !$@;
    die $@ if !$attached || !$self->{petal}->unanswered;
    open(my $device, '<', $self->device($volume)) or die "cannot open the device of $volume: $!\n";
    my $size = 0 + (sysseek($device, 0, SEEK_END) // die "cannot find the size of $volume: $!\n");
    return { name => $volume, size => $size, used => $size };
}

# prepare(VOLUME, OWN) precedes an activation, and returns warnings. OWN means that the volume's guest belongs on this host. It never
# dies, and returns within 2 s if the API is silent, because a guest must start without the API.
sub prepare {
    my ($self, $volume, $own) = @_;
    my $disk = eval { $self->petal([qw(disk show), $self->disk($volume)], limit => 1.9, once => 1) } // return;
    my ($found, @warnings) = $self->describe($disk);
    push @warnings, "volume $volume: $found->{loss}" if $found && $found->{loss};
    push @warnings, "volume $volume is used without CHAP: $@" if $own && !$disk->{chap} && !eval { $self->add_chap($volume, $disk); 1 };
    return @warnings;
}

# add_chap protects a volume that has no CHAP account, unless it is attached. A host that is logged in could not reconnect afterwards.
sub add_chap {
    my ($self, $volume, $disk) = @_;
    return if !$disk->{exports}->@* || -e $self->device($volume) || $self->sessions_of($disk, limit => 5);
    $self->admit_host;
    $self->petal([qw(host set), $self->group, '--add-disk', $self->disk($volume)], limit => 10);
}

sub sessions_of {
    my ($self, $disk, %options) = @_;
    my %targets = map { $_->{target} => 1 } $disk->{exports}->@*;
    return grep { $targets{ $_->{target} } } $self->petal([qw(session list --all)], %options)->@*;
}

sub find_disk {
    my ($self, $disk) = @_;
    return $self->petal([qw(disk show), $disk], accept => ['not_found']);
}

# space returns the total and the available bytes for the storage's scheme and class. It makes one request, and
# returns within 2 s. Both figures are 0 while too few nodes are up to create a disk.
sub space {
    my ($self) = @_;
    my $classes = $self->petal([qw(class list)], limit => 1.9, once => 1, fresh => 1);
    my ($scheme, $wanted, $sealed) = $self->{placement}->@{qw(scheme class sealed-class)};
    $wanted = $sealed // $wanted;
    my ($class) = grep { defined($wanted) ? $_->{class} eq $wanted : $_->{default} } @$classes;
    die "petal: the cluster has no class '$wanted' (see `petal drive class list`)\n" if !$class && defined($wanted);
    my %capacity = map { $_->{scheme} => $_ } ($class->{capacity} // [])->@*;
    ($scheme) = grep { $capacity{$_}{default} } keys %capacity if !defined($scheme);
    my $space = $capacity{ $scheme // (($class->{nodes} // 0) > 1 ? 'mirror' : 'stripe') } // return (0, 0);
    return map { 0 + checked('number', $_) } $space->@{qw(total available)};
}

# check_quorum dies unless a node answers that could make a change.
sub check_quorum {
    my ($self) = @_;
    $self->petal([qw(class list)], fresh => 1);
}

# admit_host adds this machine to the storage's group, and makes the group a host, so that its new disks get CHAP.
sub admit_host {
    my ($self) = @_;
    $self->petal([qw(target group add), $self->group, initiator()]);
    $self->petal([qw(host add --system proxmox), $self->group], accept => ['exists']);
}

# make runs a command that creates something, which `petal @$show` then describes. The command gets a label that is
# unique to this call. If its answer is lost, the label tells its result from an older object of the same name.
sub make {
    my ($self, $command, $show, $request) = @_;
    $request //= unique();
    return $self->petal([@$command, '--label', "pve-request=$request"], done => sub {
        my $found = $self->petal($show, accept => ['not_found']);
        return $found && ($found->{labels}{'pve-request'} // '') eq $request;
    });
}

sub create {
    my ($self, $volume, $bytes) = @_;
    my ($disk, $placement) = ($self->disk($volume), $self->{placement} // {});
    $self->admit_host; # which creates the group
    $self->make([qw(disk create), $disk, '--size', "${bytes}B", '--to', $self->group, '--label', "pve=$volume",
        map { ("--$_", $placement->{$_}) } sort keys %$placement], [qw(disk show), $disk]);
}

# clone creates a volume from a snapshot, or from a template.
sub clone {
    my ($self, $source, $snapshot, $volume) = @_;
    my $from = defined($snapshot) ? $self->snapshot($source, $snapshot)->{full_name} : $self->base_snapshot($source);
    my $disk = $self->disk($volume);
    $self->admit_host;
    $self->make([qw(snapshot clone), $from, $disk, '--to', $self->group, '--label', "pve=$volume"], [qw(disk show), $disk]);
}

# base_snapshot returns the full name of a snapshot that has the contents of a template. A template changes only when it is
# resized. The next clone takes the snapshot, and not the resize, after which Proxmox VE still grows a container's file
# system. That also covers templates that were imported or restored. The caller must hold the lock of the storage.
sub base_snapshot {
    my ($self, $template) = @_;
    if (my $base = $self->snapshots($template)->{ +BASE }) {
        return $base->{full_name} if $base->{size} == $self->volume($template)->{size};
        warn $_ for $self->discard_snapshot($template, BASE);
    }
    return $self->create_snapshot($template, BASE);
}

sub remove {
    my ($self, $volume) = @_;
    $self->remove_views($volume);
    $self->remove_disk($self->disk($volume));
}

sub remove_disk {
    my ($self, $disk, %options) = @_;
    $self->detach($disk);
    $self->petal([qw(disk delete --snapshots), $disk], accept => ['not_found'], %options);
}

# remove_views deletes the views of one snapshot of a volume, or of all. Proxmox VE does not deactivate a snapshot
# after every use. A view that is still in use stays; it does not need its snapshot.
sub remove_views {
    my ($self, $volume, $snapshot) = @_;
    my @labels = ('--label', "pve-view=$volume", defined($snapshot) ? ('--label', "pve-snapshot=$snapshot") : ());
    for my $view ($self->petal([qw(disk list --prefix), "$self->{prefix}view.", @labels])->@*) {
        my $disk = checked('disk name', $view->{name});
        my $here = $disk eq $self->disk($volume, $view->{labels}{'pve-snapshot'} // '');
        next if eval { $self->remove_disk($disk, once => !$here); 1 };
        die $@ if $self->{petal}->code !~ /^(has_sessions|node_silent|host_absent|device_busy)$/;
        warn "the read-only clone $disk of volume $volume is left: $@";
    }
}

# move renames a volume. Its target is renamed first, for three reasons. Petal refuses that while any host is logged
# in. The old name becomes free for the target of a new volume. And a host that remembers the disk under its old name
# can no longer reach it, and so cannot mistake it for that new volume while the API is unreachable.
sub move {
    my ($self, $volume, $new) = @_;
    my ($old, $disk) = ($self->disk($volume), $self->disk($new));
    $self->remove_views($volume);
    $self->detach($old);
    for my $export ($self->petal([qw(disk show), $old])->{exports}->@*) {
        my ($target, $base) = $export->{target} =~ /\A(($PATTERNS{'iSCSI name'}):\Q$self->{prefix}\E[a-z0-9._-]+)\z/ or next;
        my $to = "$base:$disk." . unique();
        $self->petal([qw(target rename), $target, $to], done => sub { $self->petal([qw(target show), $to], accept => ['not_found']) });
    }
    $self->make([qw(disk rename), $old, $disk, '--label', "pve=$new"], [qw(disk show), $disk]);
}

sub make_template {
    my ($self, $volume, $template) = @_;
    return if !$self->find_disk($self->disk($volume)) && $self->find_disk($self->disk($template));
    # The disk may have been a template before, and have been written since.
    warn $_ for $self->discard_snapshot($volume, BASE);
    $self->move($volume, $template);
}

# activate attaches a volume, or a view of its snapshot. Two hosts attach a volume during a migration; Proxmox VE makes
# sure that only one writes. --grow is for a device that was left attached while another host resized the volume.
sub activate {
    my ($self, $volume, $snapshot) = @_;
    my $disk = $self->disk($volume, $snapshot);
    defined($snapshot) ? $self->create_view($volume, $snapshot) : Petal::Claims::claim($disk, $volume);
    my @attach = ('attach', $disk, qw(--no-grant --shared --timeout), "${ATTACH_TIMEOUT}s", defined($snapshot) ? '--read-only' : '--grow');
    return if $self->petal(\@attach, limit => $ATTACH_TIMEOUT + 10, accept => ['forbidden']);

    # The host is new, or the disk was restored without a target.
    $self->admit_host;
    $self->petal([qw(target share), $disk, '--to', $self->group]) if !$self->petal([qw(disk show), $disk])->{exports}->@*;
    $self->petal(\@attach, limit => $ATTACH_TIMEOUT + 10);
}

sub create_view {
    my ($self, $volume, $snapshot) = @_;
    my ($disk, $from) = ($self->disk($volume, $snapshot), $self->snapshot($volume, $snapshot)->{full_name});
    if (my $view = $self->find_disk($disk)) {
        return if ($view->{from} // '') eq $from;
        $self->remove_disk($disk); # it shows an earlier snapshot of the same name
    }
    $self->admit_host;
    $self->petal([qw(snapshot clone --read-only), $from, $disk, '--to', $self->group, '--label', "pve-view=$volume",
        '--label', "pve-snapshot=$snapshot"], accept => ['exists']);
}

# deactivate detaches a volume, and keeps what the host needs to attach it without the API. A view is deleted.
sub deactivate {
    my ($self, $volume, $snapshot) = @_;
    return $self->remove_disk($self->disk($volume, $snapshot)) if defined($snapshot);
    $self->detach($self->disk($volume), ['--remember']);
}

sub detach {
    my ($self, $disk, $flags, %options) = @_;
    $self->petal(['detach', $disk, qw(--timeout 40s), @{ $flags // [] }], %options, warn => sub { warn "$_[0]\n" if $_[1] ne 'not_attached' });
    Petal::Claims::forget($disk);
}

# detach_leftovers(FUNCTION) deactivates the volumes that a finished task has left attached, unless the function says that
# a volume belongs on this host. `petal detach` refuses those that are in use. After 3 s, the rest waits for the next call.
sub detach_leftovers {
    my ($self, $belongs_here) = @_;
    my $end = Petal::Command::now() + 3;
    Petal::Claims::each_ended(sub {
        my ($disk, $volume) = @_;
        return 0 if $disk ne $self->disk($volume) || Petal::Command::now() > $end || $belongs_here->($volume);
        return 0 if eval { $self->detach($disk, ['--remember'], limit => 10); 1 };
        die $@ if !$self->{petal}->kind;
        warn "volume $volume stays attached, although its guest is not on this host: $@" if $self->{petal}->code ne 'device_busy';
        return 1;
    });
}

# resize returns when this host's device, if it has one, has the new size.
sub resize {
    my ($self, $volume, $bytes) = @_;
    $self->petal([qw(disk resize), $self->disk($volume), "${bytes}B"]);
    $self->activate($volume) if -e $self->device($volume);
}

# all_snapshots describes the snapshots of a volume's disk, including the abandoned ones. The field record is the file whose
# existence says that a snapshot is abandoned. No later snapshot of the same name has the same file.
sub all_snapshots {
    my ($self, $volume) = @_;
    my ($disk, @found) = $self->disk($volume);
    for my $snapshot (($self->petal([qw(snapshot list), $disk], accept => ['not_found'], fresh => 1) // [])->@*) {
        my ($own_name, $name) = $snapshot->{name} =~ /\A((\Q${\BASE}\E|$PATTERNS{'snapshot name'})(?::pve[0-9]+)?)\z/ or next;
        my $record = $self->record_of($own_name, $snapshot->{labels}{'pve-request'} // $snapshot->{contents});
        push @found, { %$snapshot, name => $name, full_name => "$disk\@$own_name", record => $record, abandoned => $snapshot->{deleting} || -e $record };
    }
    return @found;
}

sub record_of { my $self = shift; return "$self->{abandoned}/" . (digest(@_) =~ /(\w+)/)[0] }

sub abandon {
    my ($self, $record) = @_;
    mkdir($self->{abandoned}, 0700);
    my $file;
    open($file, '>', $record) && close($file) or die "cannot write $record: $!\n";
}

# snapshots describes the snapshots of a volume by their names.
sub snapshots {
    my ($self, $volume) = @_;
    return { map { $_->{name} => $_ } grep { !$_->{abandoned} } $self->all_snapshots($volume) };
}

sub snapshot {
    my ($self, $volume, $name) = @_;
    return $self->snapshots($volume)->{$name} // die "volume $volume has no snapshot '$name'\n";
}

# create_snapshot returns the full name of the new snapshot. If it gives up, the cluster may still take the snapshot, after
# the guest has resumed. That snapshot is abandoned in advance, because Proxmox VE would never delete it.
sub create_snapshot {
    my ($self, $volume, $name) = @_;
    my ($disk, $request) = ($self->disk($volume), unique());
    my %taken = map { $_->{full_name} => $_ } grep { $_->{name} eq $name } $self->all_snapshots($volume);
    die "snapshot $_ exists already; choose another name, or delete it with `petal snapshot delete`\n" for grep { !$taken{$_}{abandoned} } keys %taken;
    if ($taken{"$disk\@$name"} && $name ne 'vzdump' && $name ne BASE) {
        $self->free_name($taken{"$disk\@$name"});
        return $self->create_snapshot($volume, $name);
    }
    my $own_name = first { !$taken{"$disk\@$_"} } $name, map { "$name:pve$_" } 2 .. 1 + keys %taken;
    my $full_name = "$disk\@$own_name";
    return $full_name if eval { $self->make([qw(snapshot create), $disk, '--name', $own_name], [qw(snapshot show), $full_name], $request); 1 };
    my $error = $@;
    $self->abandon($self->record_of($own_name, $request)) if !$self->{petal}->kind || $self->{petal}->unanswered;
    die $error;
}

# free_name deletes an abandoned snapshot, or dies. The plugin of petal 0.3 on another host would take it for
# the new snapshot of that name, and roll back to it. Nobody rolls back to vzdump or BASE, whose names must stay usable.
sub free_name {
    my ($self, $old) = @_;
    die "petal is still deleting the snapshot $old->{full_name}; choose another name\n" if $old->{deleting};
    die "the deleted snapshot $old->{full_name} is still locked in petal; choose another name\n" if $old->{locked_until};
    $self->petal([qw(snapshot delete), $old->{full_name}], accept => ['not_found']);
    unlink($old->{record});
}

sub remove_snapshot {
    my ($self, $volume, $name) = @_;
    $self->remove_views($volume, $name);
    return $self->discard_snapshot($volume, $name);
}

# discard_snapshot deletes a snapshot, or else abandons it. An error would leave the guest locked, and Proxmox VE does not ask
# beforehand. discard_snapshot also deletes the volume's abandoned snapshots whose locks have ended. It returns a warning
# for each snapshot that it has failed to delete.
sub discard_snapshot {
    my ($self, $volume, $name) = @_;
    my @warnings;
    for my $snapshot (grep { $_->{abandoned} ? !$_->{locked_until} && !$_->{deleting} : $_->{name} eq $name } $self->all_snapshots($volume)) {
        if (eval { $self->petal([qw(snapshot delete), $snapshot->{full_name}], accept => ['not_found']); 1 }) {
            unlink($snapshot->{record});
            next;
        }
        my $error = $@;
        die $error if !$self->{petal}->kind;
        $self->abandon($snapshot->{record});
        push @warnings, "snapshot $snapshot->{full_name} stays in petal; the next deletion of a snapshot of this volume tries again: $error";
    }
    return @warnings;
}

# check_rollback dies if petal would refuse a rollback even after this host has detached the volume. It gives other hosts
# the time to detach their leftovers. This is only a forecast: petal decides when it rolls back.
sub check_rollback {
    my ($self, $volume, $name) = @_;
    my ($snapshot, $disk) = ($self->snapshot($volume, $name), $self->petal([qw(disk show), $self->disk($volume)]));
    my ($copy) = map { $self->find_disk($_) // () } ($disk->{copied_to} // '') =~ /\A(\Q$self->{prefix}\E[a-z0-9._-]+)\z/;
    die "disk $disk->{name} is being converted; roll it back when `petal disk show` no longer lists the copy\n"
        if $copy && $copy->{copy}{replaces} && ($copy->{labels}{'petal-home'} // '') ne 'moving'; # petal cancels its own move of a home
    die "snapshot $snapshot->{full_name} was left out when its disk was converted to $disk->{scheme}; clone the snapshot instead\n"
        if $snapshot->{scheme} ne $disk->{scheme};

    my $end = Petal::Command::now() + $Petal::Command::PATIENCE;
    while (1) {
        my @sessions = grep { lc($_->{initiator}) ne lc(initiator()) } $self->sessions_of($disk);
        return if !@sessions;
        my $hosts = join(', ', uniq(map { "$_->{initiator} at " . $_->{remote} =~ s/:\d+\z//r } @sessions));
        die "volume $volume is attached to $hosts; if no guest uses it, run `petal detach $disk->{name}` there\n" if Petal::Command::now() >= $end;
        Petal::Command::sleep(1);
    }
}

# roll_back is refused while another host has the volume attached.
sub roll_back {
    my ($self, $volume, $name) = @_;
    my $snapshot = $self->snapshot($volume, $name);
    $self->deactivate($volume);
    $self->petal([qw(snapshot rollback --yes), $snapshot->{full_name}]);
}

1;
