package PVE::Storage::Custom::PetalPlugin;

# The storage type "petal" for Proxmox VE; see docs/proxmox.md. This file has the methods that Proxmox VE calls, and
# checks their arguments. Petal::Storage does the work. Note that some methods receive the storage's ID before its
# configuration, and others after it.

use strict;
use warnings;

use Fcntl qw(O_CREAT O_TRUNC O_WRONLY SEEK_CUR SEEK_END SEEK_SET);
use IO::Handle;
use List::Util qw(max min);
use POSIX qw(ceil);

use PVE::RESTEnvironment qw(log_warn);

use Petal::Storage qw(checked);

use base qw(PVE::Storage::Plugin);

our $TOKENS = '/etc/pve/priv/storage';

# A guest is on this host if one of these files exists. A virtual machine that is migrating here has only the last one,
# and need not have opened all its volumes yet, such as the state of its TPM.
our @GUEST_FILES = qw(/etc/pve/local/qemu-server/ID.conf /etc/pve/local/lxc/ID.conf /run/qemu-server/ID.pid);

# Time limits in seconds, by the state in which a guest waits for the call.
our $WHILE_FROZEN = 8; # Windows holds its writes for a snapshot for at most 10 s
our $WHILE_LOCKED = 60; # the guest stays locked if the call fails

# Proxmox VE refuses a plugin that claims a newer API than its own, and warns in every command about one that claims
# an older API. Before version 11 it would write the token into storage.cfg.
sub api { return max(11, min(PVE::Storage::APIVER(), 15)) }

sub type { return 'petal' }

sub plugindata {
    return {
        content => [{ images => 1, rootdir => 1 }, { images => 1, rootdir => 1 }],
        format => [{ raw => 1 }, 'raw'],
        'sensitive-properties' => { 'petal-token' => 1 },
    };
}

sub properties {
    my %descriptions = (
        'petal-nodes' => 'Addresses (admin.listen) of nodes of the petal cluster, separated by commas.',
        'petal-token' => 'Access token with the role operator, from `petal auth token create`.',
        'petal-prefix' => 'Beginning of the names of the disks. No other storage may use it.',
        'petal-scheme' => 'Redundancy of new disks: stripe, mirror, mirror3 or parity:K+M.',
        'petal-home' => 'Home of new disks: none, auto, or follow (the petal node on which the guest runs).',
        'petal-class' => 'Class of the drives that hold new disks.',
        'petal-sealed-class' => 'Class of the drives that hold the sealed data of new disks with parity.',
    );
    return { map { $_ => { type => 'string', description => $descriptions{$_} } } keys %descriptions };
}

sub options {
    return {
        'petal-nodes' => {},
        (map { $_ => { optional => 1, fixed => 1 } } qw(petal-prefix shared)),
        (map { $_ => { optional => 1 } } qw(petal-token petal-scheme petal-home petal-class petal-sealed-class nodes disable content format bwlimit)),
    };
}

# Only the built-in types are shared by themselves. Otherwise a migration would copy each disk, and delete the original.
sub check_config {
    my ($class, $storeid, $config, $create, @rest) = @_;
    my $checked = $class->SUPER::check_config($storeid, $config, $create, @rest);
    $checked->{shared} = 1 if $create;
    return $checked;
}

sub token_file { return "$TOKENS/" . checked('storage ID', $_[0]) . '.petal' }

# storage(ID, \%configuration, TOKEN) uses the stored token unless one is given.
sub storage {
    my ($storeid, $scfg, $token) = @_;
    return Petal::Storage->new($scfg, token_file => token_file($storeid), token => $token, abandoned => token_file($storeid) . '-abandoned');
}

sub volume_name { return checked('volume name', $_[0]) }
sub snapshot_name { return length($_[0] // '') ? checked('snapshot name', $_[0]) : undef }

# The configuration

sub given_token {
    my ($text) = @_;
    return $1 if ($text // '') =~ /\A\s*(petal-[\w-]{1,1000})\s*\z/a;
    die "petal-token must be the line that `petal auth token create NAME --role operator` prints\n";
}

sub store_token {
    my ($storeid, $token) = @_;
    my $path = token_file($storeid);
    mkdir($TOKENS, 0700);
    my $file;
    sysopen($file, "$path.new", O_WRONLY | O_CREAT | O_TRUNC, 0600) && print({$file} "$token\n") && close($file) && rename("$path.new", $path)
        or die "cannot write $path: $!\n";
}

# verify dies unless the token can manage the storage's disks.
sub verify {
    my ($storage) = @_;
    die "petal-sealed-class needs a petal-scheme with parity\n"
        if $storage->{placement}{'sealed-class'} && ($storage->{placement}{scheme} // '') !~ /^parity/;
    die "a disk with parity cannot have a home; omit petal-home\n"
        if ($storage->{placement}{home} // 'none') ne 'none' && ($storage->{placement}{scheme} // '') =~ /^parity/;
    my %classes = map { $_->{class} => 1 } $storage->petal([qw(class list)])->@*;
    for my $class (grep { defined } $storage->{placement}->@{qw(class sealed-class)}) {
        die "the cluster has no class '$class' (see `petal drive class list`)\n" if !$classes{$class};
    }
    $storage->admit_host;
}

sub on_add_hook {
    my ($class, $storeid, $scfg, %sensitive) = @_;
    my $token = exists($sensitive{'petal-token'}) || !-e token_file($storeid) ? given_token($sensitive{'petal-token'}) : undef;
    if (!defined($scfg->{'petal-prefix'})) {
        my $access = storage($storeid, { %$scfg, 'petal-prefix' => 'any' }, $token)->petal(['status'])->{access};
        my $prefix = ($access->{prefix} // 'pve-') . lc($storeid) . '.';
        die "the default prefix '$prefix' is longer than 32 characters; choose one with --petal-prefix\n" if length($prefix) > 32;
        my $storage = storage($storeid, { %$scfg, 'petal-prefix' => $prefix }, $token);
        # Two Proxmox clusters with one prefix would take each other's disks for their own.
        die "a storage has used the prefix '$prefix' before; to use its disks, add --petal-prefix $prefix, or else choose another prefix\n"
            if grep { $_->{name} eq $storage->group } $storage->petal([qw(target group list)])->@*;
        $scfg->{'petal-prefix'} = $storage->{prefix};
    }
    verify(storage($storeid, $scfg, $token));
    store_token($storeid, $token) if defined($token);
    return;
}

# Before API 13, the hook receives only the changed properties, so it cannot try them.
sub on_update_hook {
    my ($class, $storeid, $changed, %sensitive) = @_;
    store_token($storeid, given_token($sensitive{'petal-token'})) if exists($sensitive{'petal-token'});
    return;
}

sub on_update_hook_full {
    my ($class, $storeid, $scfg, $changed, $deleted, $sensitive) = @_;
    my %new = (%$scfg, %$changed);
    delete @new{ @{ $deleted // [] } };
    my $token = exists($sensitive->{'petal-token'}) ? given_token($sensitive->{'petal-token'}) : undef;
    # Other changes, such as disabling the storage, must work while the cluster is down.
    verify(storage($storeid, \%new, $token)) if $token || grep { /^petal-/ } keys %$changed, @{ $deleted // [] };
    return $class->on_update_hook($storeid, $changed, %$sensitive);
}

sub on_delete_hook {
    my ($class, $storeid) = @_;
    unlink(token_file($storeid)) or $!{ENOENT} or die "cannot delete the token of storage '$storeid': $!\n";
    return;
}

# The storage

# Proxmox VE calls these two before every start of a guest, which must not depend on the API.
sub check_connection { return 1 }
sub activate_storage { return 1 }

# Proxmox VE holds this lock while it creates, clones, renames or deletes a volume, and aborts that after 60 s. By default,
# others wait only 10 s for the lock, so they would fail whenever the holder has to wait for an election or a logout.
sub cluster_lock_storage {
    my ($class, $storeid, $shared, $seconds, @call) = @_;
    return $class->SUPER::cluster_lock_storage($storeid, $shared, $seconds // 120, @call);
}

# belongs_here reports whether the guest of a volume is on this host. That is not yet so when a migration activates the volume.
sub belongs_here {
    my ($class, $volname) = @_;
    my $vmid = ($class->parse_volname($volname))[2];
    return scalar(grep { -e s/ID(?=\.\w+\z)/$vmid/r } @GUEST_FILES);
}

# Each host calls this every 10 s. It is the only call that a host gets after a stopped guest has migrated away.
sub status {
    my ($class, $storeid, $scfg) = @_;
    my $storage = storage($storeid, $scfg);
    my ($total, $available) = $storage->space;
    $storage->detach_leftovers(sub { belongs_here($class, $_[0]) });
    return ($total, $available, max(0, $total - $available), 1);
}

sub get_identity {
    my ($class, $scfg, $storeid) = @_;
    my $storage = storage($storeid, $scfg);
    return checked('UUID', $storage->petal(['status'])->{cluster_id}) . "/$storage->{prefix}";
}

# Volumes

# A clone does not need its template, so its name does not refer to one.
sub parse_volname {
    my ($class, $volname) = @_;
    my ($name, $kind, $vmid) = volume_name($volname) =~ /\A((\w+)-(\d+)-.*)/;
    return ('images', $name, $vmid, undef, undef, $kind eq 'base' ? 1 : undef, 'raw');
}

sub path {
    my ($class, $scfg, $volname, $storeid, $snapname) = @_;
    my ($type, $name, $vmid) = $class->parse_volname($volname);
    my $path = Petal::Storage->new($scfg)->device($name, snapshot_name($snapname));
    return wantarray ? ($path, $vmid, $type) : $path;
}

sub filesystem_path {
    my ($class, $scfg, $volname, $snapname) = @_;
    return $class->path($scfg, $volname, undef, $snapname);
}

sub list_images {
    my ($class, $storeid, $scfg, $vmid, $vollist, $cache) = @_;
    my %wanted = map { $_ => 1 } @{ $vollist // [] };
    my @images;
    for my $volume (($cache->{petal}{$storeid} //= [storage($storeid, $scfg)->volumes])->@*) {
        my ($volid, $owner) = ("$storeid:$volume->{name}", ($class->parse_volname($volume->{name}))[2]);
        next if $vollist ? !$wanted{$volid} : defined($vmid) && $owner != $vmid;
        push @images, { volid => $volid, vmid => 0 + $owner, format => 'raw', size => $volume->{size}, ctime => $volume->{created} };
        $images[-1]{notes} = $volume->{loss} if $volume->{loss};
    }
    return \@images;
}

sub volume_size_info {
    my ($class, $scfg, $storeid, $volname, $timeout) = @_;
    my $volume = storage($storeid, $scfg)->measure(volume_name($volname), $timeout || undef);
    return wantarray ? ($volume->{size}, 'raw', $volume->{used}, undef, $volume->{created}) : $volume->{size};
}

my %FEATURES = (
    current => [qw(snapshot template copy sparseinit rename)],
    base => [qw(clone copy sparseinit)],
    snapshot => [qw(snapshot clone copy)],
);

# This is the last call before Proxmox VE freezes a guest for a snapshot, and the last one that may fail without harm.
sub volume_has_feature {
    my ($class, $scfg, $feature, $storeid, $volname, $snapname) = @_;
    my $kind = $snapname ? 'snapshot' : ($class->parse_volname($volname))[5] ? 'base' : 'current';
    storage($storeid, $scfg)->within($WHILE_FROZEN)->check_quorum if $feature eq 'snapshot' && $kind eq 'current';
    return (grep { $_ eq $feature } $FEATURES{$kind}->@*) ? 1 : undef;
}

# name_for returns the name for a new volume of a guest: the given one, or else the next free one.
sub name_for {
    my ($class, $storeid, $scfg, $vmid, $name) = @_;
    $name = volume_name($name || $class->find_free_diskname($storeid, $scfg, checked('number', $vmid), 'raw'));
    die "the name of a volume of guest $vmid must begin with 'vm-$vmid-'\n" if $vmid && ($class->parse_volname($name))[2] != $vmid;
    return $name;
}

sub alloc_image {
    my ($class, $storeid, $scfg, $vmid, $format, $name, $kibibytes) = @_;
    die "petal stores only volumes of the format raw, not $format\n" if $format ne 'raw';
    $name = $class->name_for($storeid, $scfg, $vmid, $name);
    storage($storeid, $scfg)->create($name, 1024 * checked('number', sprintf('%.0f', ceil($kibibytes))));
    return $name;
}

sub free_image {
    my ($class, $storeid, $scfg, $volname) = @_;
    storage($storeid, $scfg)->remove(volume_name($volname));
    return undef; # nothing is left to do in the background
}

sub create_base {
    my ($class, $storeid, $scfg, $volname) = @_;
    my $name = volume_name($volname);
    die "volume $name is a template already\n" if $name =~ /^base-/;
    my $template = $name =~ s/^vm-/base-/r;
    storage($storeid, $scfg)->make_template($name, $template);
    return $template;
}

sub clone_image {
    my ($class, $scfg, $storeid, $volname, $vmid, $snapname) = @_;
    my ($source, $snapshot) = (volume_name($volname), snapshot_name($snapname));
    die "only a template or a snapshot can have a linked clone\n" if !defined($snapshot) && $source !~ /^base-/;
    my $name = $class->name_for($storeid, $scfg, $vmid);
    storage($storeid, $scfg)->clone($source, $snapshot, $name);
    return $name;
}

sub rename_volume {
    my ($class, $scfg, $storeid, $volname, $vmid, $new) = @_;
    $new = $class->name_for($storeid, $scfg, $vmid, $new);
    storage($storeid, $scfg)->move(volume_name($volname), $new);
    return "$storeid:$new";
}

sub activate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname) = @_;
    my $storage = storage($storeid, $scfg);
    my @warnings = $snapname ? () : $storage->prepare(volume_name($volname), belongs_here($class, $volname));
    $storage->activate(volume_name($volname), snapshot_name($snapname));
    log_warn($_) for $volname =~ /-cloudinit\z/ ? () : @warnings; # such a volume is rewritten at each start
    return 1;
}

sub deactivate_volume {
    my ($class, $storeid, $scfg, $volname, $snapname) = @_;
    storage($storeid, $scfg)->deactivate(volume_name($volname), snapshot_name($snapname));
    return 1;
}

sub volume_resize {
    my ($class, $scfg, $storeid, $volname, $bytes, $running, $snapname) = @_;
    die "a snapshot cannot be resized\n" if defined($snapname);
    storage($storeid, $scfg)->resize(volume_name($volname), checked('number', sprintf('%.0f', $bytes)));
    return;
}

# Snapshots

sub volume_snapshot {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    storage($storeid, $scfg)->within($WHILE_FROZEN)->create_snapshot(volume_name($volname), checked('snapshot name', $snapname));
    return;
}

sub volume_snapshot_delete {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    log_warn($_) for storage($storeid, $scfg)->within($WHILE_LOCKED)->remove_snapshot(volume_name($volname), checked('snapshot name', $snapname));
    return;
}

sub volume_snapshot_info {
    my ($class, $scfg, $storeid, $volname) = @_;
    my @snapshots = grep { $_->{name} ne Petal::Storage::BASE } values storage($storeid, $scfg)->snapshots(volume_name($volname))->%*;
    return { map { $_->{name} => { id => checked('UUID', $_->{cut}), timestamp => Petal::Storage::seconds($_->{created}) } } @snapshots };
}

# The host mounts the file system of a container, and petal does not see what the host has cached.
sub volume_snapshot_needs_fsfreeze { return 1 }

# Proxmox VE asks this for all volumes before it stops and locks the guest, and again before each rollback. Later snapshots
# are no obstacle.
sub volume_rollback_is_possible {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    storage($storeid, $scfg)->within($WHILE_LOCKED)->check_rollback(volume_name($volname), checked('snapshot name', $snapname));
    return 1;
}

sub volume_snapshot_rollback {
    my ($class, $scfg, $storeid, $volname, $snapname) = @_;
    storage($storeid, $scfg)->within($WHILE_LOCKED)->roll_back(volume_name($volname), checked('snapshot name', $snapname));
    return;
}

# Export and import. A stream of the format raw+size is the number of bytes, in 64 bits and little-endian, and the bytes.

use constant CHUNK => 64 * 1024; # the unit in which an import leaves out zeros

sub volume_import_formats {
    my ($class, $scfg, $storeid, $volname, $snapname, $since, $with_snapshots) = @_;
    return defined($since) || $with_snapshots ? () : ('raw+size');
}

sub volume_export_formats { my $class = shift; return $class->volume_import_formats(@_) }

sub check_stream {
    my ($format, $since, $with_snapshots) = @_;
    die "petal transfers a volume only in the format raw+size, in full and without its snapshots\n"
        if $format ne 'raw+size' || defined($since) || $with_snapshots;
}

sub read_exactly {
    my ($file, $length) = @_;
    my $data = '';
    while (length($data) < $length) {
        my $count = sysread($file, $data, $length - length($data), length($data));
        next if !defined($count) && $!{EINTR};
        die defined($count) ? "the data of the volume ends too early\n" : "cannot read the data of the volume: $!\n" if !$count;
    }
    return $data;
}

sub write_all {
    my ($file, $data) = @_;
    for (my $done = 0; $done < length($data);) {
        $done += syswrite($file, $data, length($data) - $done, $done) // ($!{EINTR} ? 0 : die "cannot write the data of the volume: $!\n");
    }
}

sub volume_export {
    my ($class, $scfg, $storeid, $stream, $volname, $format, $snapname, $since, $with_snapshots) = @_;
    check_stream($format, $since, $with_snapshots);
    my ($storage, @source) = (storage($storeid, $scfg), volume_name($volname), snapshot_name($snapname));
    my $was_active = -e $storage->device(@source);
    $storage->activate(@source);
    eval {
        open(my $device, '<:raw', $storage->device(@source)) or die "cannot open the device of $volname: $!\n";
        my $size = 0 + (sysseek($device, 0, SEEK_END) // die "cannot find the size of $volname: $!\n");
        sysseek($device, 0, SEEK_SET);
        write_all($stream, pack('Q<', $size));
        for (my $left = $size; $left > 0; $left -= CHUNK) {
            write_all($stream, read_exactly($device, min($left, CHUNK)));
        }
    };
    my $error = $@;
    eval { $storage->deactivate(@source); 1 } or warn $@ if !$was_active;
    die $error if $error;
    return;
}

sub volume_import {
    my ($class, $scfg, $storeid, $stream, $volname, $format, $snapname, $since, $with_snapshots, $may_rename) = @_;
    check_stream($format, $since, $with_snapshots);
    my ($storage, undef, $name, $vmid) = (storage($storeid, $scfg), $class->parse_volname($volname));
    if ($storage->find_disk($storage->disk($name))) {
        die "volume $storeid:$name exists already\n" if !$may_rename;
        my ($kind) = $name =~ /^(\w+)/;
        $name = $class->name_for($storeid, $scfg, $vmid) =~ s/^vm/$kind/r;
    }
    my $size = checked('number', unpack('Q<', read_exactly($stream, 8)));
    $class->alloc_image($storeid, $scfg, $vmid, 'raw', $name, $size / 1024);
    my $complete = eval {
        $storage->activate($name);
        sysopen(my $device, $storage->device($name), O_WRONLY) or die "cannot open the device of $name: $!\n";
        for (my $left = $size; $left > 0; $left -= CHUNK) {
            my $data = read_exactly($stream, min($left, CHUNK));
            $data eq "\0" x length($data) ? sysseek($device, length($data), SEEK_CUR) // die "cannot seek in $name: $!\n" : write_all($device, $data);
        }
        $device->sync && close($device) or die "cannot write the data of the volume: $!\n";
        $storage->deactivate($name);
        1;
    };
    return "$storeid:$name" if $complete;
    my $error = $@;
    eval { $storage->remove($name); 1 } or warn "the incomplete volume $storeid:$name is left: $@";
    die $error;
}

1;
