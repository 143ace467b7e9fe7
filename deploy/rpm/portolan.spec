# deploy/package/rpm.sh sets the macros `portolan_version` and `portolan_files`.
Name: portolan
Version: %{portolan_version}
Release: 1
Summary: Container registry that replicates images between regions
License: Apache-2.0
Requires(pre): /usr/sbin/useradd
Recommends: ca-certificates

%description
Nodes in several regions form one registry: push an image in one region, and
every other region can pull it as soon as the push returns. When a node or a
whole region fails, the others continue. Docker, podman, containerd and other
OCI clients work unchanged.

Create a cluster with `portolan cluster create`, or join one with the command
that `portolan cluster token` prints.

%install
cp -a "%{portolan_files}/." "%{buildroot}"

# The package does not own /var/lib/portolan and /etc/default/portolan, so that no operation of rpm touches them. A removal
# would rename that file, and a node that is installed again would run without its settings.
%files
/usr/bin/portolan
/usr/lib/systemd/system/portolan.service
/usr/share/bash-completion/completions/portolan
/usr/share/fish/vendor_completions.d/portolan.fish
/usr/share/portolan
/usr/share/zsh/site-functions/_portolan
%doc /usr/share/doc/portolan
%doc /usr/share/man/man1/*
%license /usr/share/licenses/portolan
%dir /etc/portolan

%pre
%include deploy/debian/preinst

if ! getent group portolan >/dev/null; then
    groupadd --system portolan
fi
if ! getent passwd portolan >/dev/null; then
    useradd --system --gid portolan --home-dir /var/lib/portolan --shell /sbin/nologin portolan
fi

%post
if [ ! -e /etc/default/portolan ]; then
    install -D -m 644 /usr/share/portolan/portolan.default /etc/default/portolan || exit
fi
if [ ! -e /var/lib/portolan ]; then
    install -d -m 750 -o portolan -g portolan /var/lib/portolan || exit
fi
if [ ! -d /run/systemd/system ]; then exit 0; fi
systemctl daemon-reload

# A machine without a configuration has no node yet. `portolan cluster create` or `join` will start it.
if [ ! -e /etc/portolan/portolan.toml ]; then exit 0; fi

# The argument counts the installed versions.
if [ "$1" -eq 1 ]; then
    echo "This machine has a node already. To run it with this package:"
    echo "  systemctl reenable portolan && systemctl restart portolan"
    exit 0
fi

# An enabled node also starts if it had failed, for example because the cluster needs the new version.
if systemctl --quiet is-enabled portolan.service || systemctl --quiet is-active portolan.service; then
    echo "Restarting the node. While another node restarts, it waits for up to ten minutes."
    if ! systemctl restart portolan.service; then
        echo "The package is installed, but the node did not restart; see: systemctl status portolan" >&2
        exit 1
    fi
fi

%preun
if [ "$1" -eq 0 ] && [ -d /run/systemd/system ]; then
    systemctl disable --now portolan.service || echo "The node did not stop; see: systemctl status portolan" >&2
fi

%postun
if [ "$1" -ne 0 ]; then exit 0; fi
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload
fi
# The data may be the last copy of an image, and the user still owns them.
if [ -d /var/lib/portolan ] && ! rmdir /var/lib/portolan 2>/dev/null; then
    echo "The data of the node are still in /var/lib/portolan. To delete them: rm -r /var/lib/portolan"
fi
