# nFPM's description of the package. build.sh sets the variables, and fills STAGE with make install-coordd.
name: coordd
version: ${VERSION}
version_schema: none
arch: ${ARCH}
section: database
priority: optional
maintainer: coordd <coordd@users.noreply.github.com>
homepage: https://github.com/coordd/coordd
license: Apache-2.0
description: |
  replicated key-value store that speaks the etcd v3 API
  coordd keeps keys and values on several machines that agree by Raft. It speaks
  the API of etcd version 3. With it comes coordctl, for keys, leases, members,
  snapshots, locks, semaphores and elections.

  The service is not enabled: a member must know its cluster before it starts.

contents:
  # RPM packages own only the directories that are named here. systemd-tmpfiles sets the owner and mode of /etc/coordd.
  - {src: "${STAGE}/usr/", dst: /usr, expand: true}
  - {src: "${STAGE}/etc/", dst: /etc, type: config|noreplace, expand: true}
  - {dst: /usr/lib/coordd, type: dir}
  - {dst: /usr/share/doc/coordd, type: dir}
  - {dst: /usr/share/doc/coordd/docs, type: dir}
  - {dst: /usr/share/doc/coordd/docs/contributing, type: dir}
  - {dst: /usr/share/doc/coordd/docs/explanation, type: dir}
  - {dst: /usr/share/doc/coordd/docs/first-steps, type: dir}
  - {dst: /usr/share/doc/coordd/docs/guides, type: dir}
  - {dst: /usr/share/doc/coordd/docs/images, type: dir}
  - {dst: /usr/share/doc/coordd/docs/reference, type: dir}
  - {dst: /usr/share/doc/coordd/examples, type: dir}
  - {src: "${STAGE}/changelog.gz", dst: /usr/share/doc/coordd/changelog.gz, packager: deb, expand: true}
  - {src: deploy/packages/copyright, dst: /usr/share/doc/coordd/copyright, packager: deb, file_info: {mode: 0644}}
  - {src: deploy/packages/lintian-overrides, dst: /usr/share/lintian/overrides/coordd, packager: deb, file_info: {mode: 0644}}

scripts:
  postinstall: deploy/packages/coordd.postinst
  preremove: deploy/packages/coordd.prerm
  postremove: deploy/packages/postrm

overrides:
  deb:
    depends: [systemd | systemd-standalone-sysusers, systemd | systemd-standalone-tmpfiles]
    suggests: [rclone]
  rpm:
    depends: [systemd]
    suggests: [rclone]

deb:
  compression: gzip:5
rpm:
  compression: zstd
  buildhost: localhost # the real name would make builds differ
