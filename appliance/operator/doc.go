// Package operator tests that an administrator can recover from every failure by following the advice that
// petal prints. Only tests import it.
//
// An Operator knows nothing but the output of `petal status --cluster --json`. It runs the fixes that are printed there,
// and supplies a machine, a drive, addresses or a backup when a fix asks for one. A Plan, which a seed determines,
// describes a cluster, its background work, and two or three failures. Run carries out a plan in a World:
//
//	build, write --> background work --> failures --> operator --> scrub --> operator --> read every block
//	                 |<------------------ hosts write and verify ------------------->|
//
// A run fails if
//   - the cluster is not healthy, every fix has been tried, and nothing has improved since;
//   - a printed command is not valid;
//   - a block is lost although a good copy of it survived the failures (see oracle);
//   - a host reads wrong data instead of an error, unless the operator has asked for older data. After a recovery, a disk
//     may also lack the writes that only the lost nodes had, if the status says so.
//
// In the plans of NewLossPlan, an administrator goes on working between a loss and its repair; see Meddling. The same
// rules apply, so whatever a returning drive holds must come back.
//
// World has two implementations. The tests of this package run the shipped CLI, API and nodes on the simulated
// machines of package sim, and repeat exactly from their seeds. Package integration runs real processes.
package operator
