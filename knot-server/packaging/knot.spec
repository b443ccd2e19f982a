# `pack` defines knot_version, and tree: the directory with the finished files.
%global __os_install_post %{nil}
%global _build_id_links none

Name: knot-server
Version: %{knot_version}
Release: 1
Summary: Development environments for a team, on its own machines
License: Apache-2.0
# That is the DNS server of this name, which has the same unit and directories.
Conflicts: knot
# The commands for download are for several architectures, and this machine need not run them.
AutoReqProv: no
Requires: libc.so.6(GLIBC_2.34)(64bit), libgcc_s.so.1()(64bit), ca-certificates
Recommends: git-core

%description
knot runs development environments, called spaces. Users open them in the
browser, with ssh, or with the knot command, through any server of a cluster.
The cluster has no leader and no shared database.

%install
cp -a %{tree}/. %{buildroot}

%posttrans
/usr/lib/knot/activate || true

%preun
if [ "$1" -eq 0 ]; then
    /usr/lib/knot/deactivate || true
    rm -f /etc/systemd/system/multi-user.target.wants/knot.service
fi

%files
%dir /etc/knot
/usr/bin/*
/usr/lib/knot
/usr/lib/sysctl.d/*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/knot
/usr/share/man/man1/*
/usr/share/zsh/site-functions/*
%license /usr/share/doc/knot-server
