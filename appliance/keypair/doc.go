// Package keypair reads the TLS certificate and key that an administrator supplies for the dashboard
// (admin.certificate and admin.key). It accepts the formats in which vendors deliver them, and explains
// how to convert the others. The certificates that nodes use among themselves are in cluster/peer/pki.
package keypair
