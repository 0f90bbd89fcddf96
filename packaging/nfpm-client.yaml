# The package for hosts. The package petal contains all of it, and replaces it on a machine that is also a node.
name: petal-client
arch: ${ARCH}
version: ${VERSION}
version_schema: none
maintainer: Petal maintainers <maintainers@petal.invalid>
description: |
  command that attaches and manages the disks of a petal cluster
  Petal serves replicated virtual disks over iSCSI. This package is for the
  machines that use the disks. It does not contain the service.
license: Apache-2.0
section: admin
priority: optional
contents:
  - {src: bin/package-client/usr/, dst: /usr}
  - {src: bin/package-client/etc/, dst: /etc, type: config|noreplace}
  - {dst: /usr/share/doc/petal, type: dir}
  - {dst: /usr/share/doc/petal/docs, type: dir}
  - {dst: /usr/share/doc/petal/docs/internals, type: dir}
  - {dst: /usr/share/doc/petal/examples, type: dir}
  - {dst: /usr/share/petal, type: dir}
  - {dst: /usr/share/petal/monitoring, type: dir}
  - {src: packaging/copyright, dst: /usr/share/doc/petal-client/copyright, packager: deb}
  - {src: bin/changelog-client.gz, dst: /usr/share/doc/petal-client/changelog.gz, packager: deb}
  - {src: packaging/lintian-overrides-client, dst: /usr/share/lintian/overrides/petal-client, packager: deb}
scripts:
  postinstall: packaging/postinstall-client.sh
conflicts: [petal] # also petal 0.2, which does not know this package
deb:
  compression: xz
rpm:
  compression: xz
  buildhost: localhost
overrides:
  deb:
    depends: [open-iscsi, multipath-tools]
    replaces: [petal] # a removed package still owns its configuration files
  rpm:
    depends: [/usr/sbin/iscsiadm, /usr/sbin/multipathd] # the packages have different names at Red Hat and SUSE
