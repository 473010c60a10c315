# `cargo xtask dist` fills in the version and the scripts of ../deb, and passes the Debian package's files as `tree`.

# The programs are static, and already stripped.
%global __os_install_post %{nil}
%global _build_id_links none
%global debug_package %{nil}
# For reproducible builds.
%global _buildhost hopmesh.invalid
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global _rpmfilename %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm

Name: hopmesh
Version: @VERSION@
Release: 1
Summary: Peer-to-peer mesh VPN without a central server
License: MIT OR Apache-2.0
AutoReqProv: no
Requires(post): systemd
Requires(preun): coreutils, findutils
Recommends: ca-certificates, nftables, polkit

%description
One invite adds a machine to the network. Machines stay connected after
restarts and address changes, also behind NATs, and find each other by name
through DNS.

The package opens, joins and sends nothing before "hopmesh up" or
"hopmesh join".

%install
cp -a '%{tree}/etc' '%{tree}/usr' '%{buildroot}'
mv '%{buildroot}/usr/share/zsh/vendor-completions' '%{buildroot}/usr/share/zsh/site-functions'

%files
%config(noreplace) /etc/ufw/applications.d/hopmesh
/usr/bin/*
/usr/lib/firewalld/services/*
/usr/lib/systemd/system/*
/usr/lib/sysusers.d/*
/usr/lib/tmpfiles.d/*
/usr/share/bash-completion/completions/*
/usr/share/doc/hopmesh
/usr/share/fish/vendor_completions.d/*
/usr/share/man/man?/*
/usr/share/polkit-1/rules.d/*
/usr/share/zsh/site-functions/*

# rpm passes the number of installed versions after the transaction. Each script first translates it to dpkg's arguments.
%post
if [ "$1" = 1 ]; then set -- configure; else set -- configure earlier; fi
@POSTINST@

%preun
if [ "$1" = 0 ]; then set -- remove; else set -- upgrade; fi
@PRERM@

%postun
if [ "$1" = 0 ]; then set -- purge; else set -- upgrade; fi
@POSTRM@
