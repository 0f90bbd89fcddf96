// Package drive finds the physical drives below a brick, and judges their health.
//
//	petal-smart.timer --> Examine (root) --> smartctl --> a file --.
//	                                                               +--> Monitor (the node) --> conditions
//	                      sysfs: model, serial number, busy time --'
//
// Reading SMART data needs raw access to a drive, which would also allow reading and erasing it. Only a short-lived
// root process has that access. The node reads that process's report, and the parts of sysfs that everyone may read.
package drive
