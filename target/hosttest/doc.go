// Package hosttest models a Windows, Linux or ESXi host for tests. It sends the commands that these systems send, and
// reacts to each answer as they do. In particular, if a real system would mistake an answer for success, the Host makes
// the same mistake, and the test then finds wrong data.
//
// The profiles are derived from the following source code and documents, not from observing running systems.
//
//	Windows  storage/class/classpnp, storage/class/disk and storage/msdsm of github.com/microsoft/Windows-driver-samples
//	Linux    sd.c, scsi_error.c, scsi_lib.c and scsi_dh_alua.c of Linux 6.1
//	ESXi     the manual "vSphere Storage", and articles 1003433, 318923 and 330644 of VMware's knowledge base
//
// The model leaves out the delays between retries, and multipath. After a lost connection, the initiator.Session
// itself finds another portal and repeats its commands there. docs/hosts.md has the results of the tests.
package hosttest
