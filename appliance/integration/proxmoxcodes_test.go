package integration

import (
	"testing"

	"petal/tools/testenv"
)

// TestProxmoxCodes checks that the plugin decides by the codes of errors and notes, whatever their wording is.
func TestProxmoxCodes(t *testing.T) {
	testenv.Long(t)
	testenv.Need(t, testenv.Perl)
	newLocalProxmox(t).do(`
		my (@answers, @warnings);
		no warnings 'redefine';
		local *Petal::Command::capture = sub { @{ shift(@answers) // die "one command too many\n" } };
		local *Petal::Command::now = sub { 0 };
		local *Petal::Command::sleep = sub (;@) { };
		local $SIG{__WARN__} = sub { push @warnings, @_ };
		my $refusal = sub { [5 << 8, '', qq({"kind":"in_use","message":"other words","code":"$_[0]"})] };
		my $note = sub { [0, '[]', qq({"note":"other words","code":"$_[0]"})] };
		my ($done, $views) = ([0, '[]', ''], [0, '[{"name":"pve-view.1"}]', '']);
		my $storage = Petal::Storage->new({ 'petal-nodes' => '127.0.0.1', 'petal-prefix' => 'pve-' }, token => 'none');

		@answers = ($note->('not_attached'), $refusal->('has_sessions'), $refusal->('node_silent'), $refusal->('host_absent'), $done);
		$storage->remove_disk('pve-a');
		is_deeply([@answers, @warnings], []);

		@answers = ($note->('no_quorum'));
		refused(sub { $storage->space }, qr/no quorum/);

		@answers = ($views, $done, $refusal->('has_sessions'), $views, $refusal->('device_busy'), $views, $done, $refusal->(''));
		$storage->remove_views('vm-1-a') for 1, 2;
		like("@warnings", qr/is left.*petal detach.*is left/s);
		refused(sub { $storage->remove_views('vm-1-a') }, qr/other words/);

		# A clone of a snapshot with lost data exists, so that is only a warning. For other commands it is an error.
		my $damage = [6 << 8, '{"name":"pve-b"}', '{"kind":"damage","message":"other words about a loss"}'];
		@answers = ($damage, $damage);
		is($storage->petal([qw(snapshot clone pve-a@s pve-b)])->{name}, 'pve-b');
		like($warnings[-1], qr/about a loss/);
		refused(sub { $storage->petal([qw(disk copy pve-a pve-b)]) }, qr/about a loss/);

		# A rollback that petal would refuse because of a conversion fails before the guest is stopped.
		my $answer = sub { [0, $_[0], ''] };
		my $list = $answer->('[{"name":"s","contents":"1","scheme":"mirror"}]');
		my $copied = $answer->('{"name":"pve-vm-1-a","scheme":"mirror","copied_to":"pve-b","exports":[]}');
		$storage->{abandoned} = $dir;
		@answers = ($list, $copied, $answer->('{"copy":{"replaces":true}}'));
		refused(sub { $storage->check_rollback('vm-1-a', 's') }, qr/is being converted/);
		@answers = ($list, $answer->('{"name":"pve-vm-1-a","scheme":"mirror3"}'));
		refused(sub { $storage->check_rollback('vm-1-a', 's') }, qr/left out.*clone/);
		@answers = ($list, $copied, $answer->('{"copy":{}}'), $done);
		$storage->check_rollback('vm-1-a', 's');

		# A new snapshot gets the name of an abandoned one only when that is gone.
		$storage->abandon($storage->record_of('s', '1'));
		@answers = ($list, $done, $done, $done);
		is($storage->create_snapshot('vm-1-a', 's'), 'pve-vm-1-a@s');
		@answers = ($answer->('[{"name":"s","contents":"1","deleting":true}]'), $done);
		refused(sub { $storage->create_snapshot('vm-1-a', 's') }, qr/still deleting/);`)
}
