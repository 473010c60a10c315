#!/bin/sh -e
# Runs in the Debian tree, and adds the programs of a home server. The tests start their services.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
mount -t proc proc /proc
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get update
apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io \
    busybox-static certbot conntrack containernetworking-plugins docker.io fuse3 lego pebble rclone samba
apt-get clean
rm /usr/sbin/policy-rc.d
systemctl disable certbot.timer containerd docker docker.socket nmbd samba-ad-dc smbd

# An overlay cannot hold the changes of another one, and nspawn forbids higher limits.
mkdir -p /etc/docker
cat > /etc/docker/daemon.json <<END
{ "data-root": "/var/lib/private/docker", "default-ulimits": { "nofile": { "Name": "nofile", "Hard": 1024, "Soft": 1024 } } }
END

# What a real machine has and nspawn withholds: writable controllers, a complete /proc, and FUSE.
# The lab's network outlasts a reboot, so remove what Docker has left there.
cat > /etc/nest.sh <<'END'
nft flush ruleset
ip -brief link show type bridge | while read -r name _; do ip link delete "$name"; done
findmnt --list --noheadings --types cgroup --output TARGET | xargs -r -n1 mount -o remount,bind,rw
mount --mkdir -t proc proc /run/proc
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,rw /proc/sys/net
[ -e /dev/fuse ] || mknod /dev/fuse c 10 229
systemctl daemon-reexec
END
cat > /etc/systemd/system/nest.service <<END
[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
ExecStart=sh /etc/nest.sh
[Install]
WantedBy=sysinit.target
END
systemctl enable nest
