#!/usr/bin/env bash
# The first process of a machine, in new namespaces. Prints its process id when the machine is ready.
#
#   boot.sh NAME FOLDER SYSTEM CHECKOUT PROGRAM
#
# FOLDER has the files of all machines. The root folder begins as a copy of the Debian system in SYSTEM.
set -euo pipefail
name=$1 folder=$2 system=$3 checkout=$4 program=$5
own="$folder/$name" root="$folder/$name/root"
tools="$(dirname "$system")"
read -r pid _ </proc/self/stat

# share SOURCE TARGET [OPTIONS]: shows a folder or a file of the host in the machine.
share() {
    if [ -d "$1" ]; then mkdir -p "$root$2"; else install -D /dev/null "$root$2"; fi
    mount --rbind --options "${3:-rw}" "$1" "$root$2"
}

mkdir -p "$own"/{root,files,work,engines} "$folder/shared"
mount -t overlay overlay -o "lowerdir=$system,upperdir=$own/files,workdir=$own/work" "$root"
mount -t proc proc "$root/proc"
mount -t tmpfs tmpfs "$root/run"
share /dev /dev
share /sys /sys
share "$folder/shared" /mnt
# Container engines mount overlays themselves.
share "$own/engines" /var/lib/engines
share "$tools" "$tools" ro
share "$checkout" /checkout ro
share "$program" /opt/portolan ro

ln -s "$tools" "$root/opt/tools"
ln -s /opt/portolan "$root/usr/bin/portolan"
hostname "$name"
ip link set lo up
printf '127.0.0.1 localhost %s\n192.0.2.1 registry.example.org id.example.org\n' "$name" >"$root/etc/hosts"
echo "nameserver 127.0.0.1" >"$root/etc/resolv.conf"

cat >"$own/enter" <<END
#!/bin/sh
# Opens a shell on the machine $name, or runs the command in the argument there.
if [ \$# -eq 0 ]; then set -- --rcfile /root/.profile; else set -- --norc -euo pipefail -c ". /root/.profile; \$*"; fi
exec nsenter --target $pid --net --mount --uts --pid env -i -C /root HOME=/root TERM="\$TERM" bash "\$@"
END
chmod +x "$own/enter"
echo ". /checkout/chaos-tests/kit/machine/profile.sh" >"$root/root/.profile"

cd "$root"
pivot_root . media
hash -r
umount --lazy /media
echo "$pid"

# The input ends with the owner of the machine, also if that is killed. All processes of the machine end with this one.
read -r _ || true
