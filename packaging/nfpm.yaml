# The deb and the rpm, built from the tree that install.sh creates in bin/package (see `make deb`).
name: petal
arch: ${ARCH}
version: ${VERSION}
version_schema: none
maintainer: Petal maintainers <maintainers@petal.invalid>
description: |
  replicated virtual disks over iSCSI
  Petal pools the drives of one or more machines into virtual disks, mirrors
  them across the machines, and serves them to any iSCSI initiator.
license: Apache-2.0
section: admin
priority: optional
contents:
  - {src: bin/package/usr/, dst: /usr}
  - {src: bin/package/etc/, dst: /etc, type: config|noreplace}
  - {dst: /etc/petal, type: dir}
  - {dst: /usr/share/doc/petal, type: dir}
  - {dst: /usr/share/doc/petal/docs, type: dir}
  - {dst: /usr/share/doc/petal/docs/internals, type: dir}
  - {dst: /usr/share/doc/petal/examples, type: dir}
  - {dst: /usr/share/petal, type: dir}
  - {dst: /usr/share/petal/monitoring, type: dir}
  - {src: bin/changelog.gz, dst: /usr/share/doc/petal/changelog.gz, packager: deb}
  - {src: packaging/lintian-overrides, dst: /usr/share/lintian/overrides/petal, packager: deb}
scripts:
  postinstall: bin/postinstall.sh
  preremove: packaging/preremove.sh
  postremove: packaging/postremove.sh
conflicts: [petal-client] # this package contains all of it
deb:
  compression: xz
rpm:
  compression: xz
  buildhost: localhost
overrides:
  deb:
    depends: [systemd | systemd-standalone-sysusers, systemd | systemd-standalone-tmpfiles]
    provides: ["petal-client (= ${VERSION})"]
    replaces: [petal-client]
    recommends: [cryptsetup-bin, smartmontools] # for petal setup --encrypt, and for the health of drives
    suggests: [clevis, clevis-tpm2, open-iscsi, multipath-tools] # for a key at a Tang server or in the TPM; for petal attach
  rpm:
    depends: [/usr/bin/systemd-sysusers, /usr/bin/systemd-tmpfiles]
    provides: ["petal-client = ${VERSION}"]
    recommends: [cryptsetup, smartmontools]
    suggests: [clevis, tpm2-tools]
