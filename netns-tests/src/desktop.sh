#!/bin/sh -e
# Runs in the Debian tree, and adds what the readers of our guides have: a user with sudo and SSH, and WireGuard.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
mount -t proc proc /proc
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get update
apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io \
    git iputils-ping libnss3-tools openssh-server procps rsync sudo wireguard-go wireguard-tools
apt-get clean
rm /usr/sbin/policy-rc.d
useradd --create-home --shell /bin/bash ada
echo 'ada ALL=(ALL) NOPASSWD: ALL' > /etc/sudoers.d/ada
echo 'StrictHostKeyChecking accept-new' > /etc/ssh/ssh_config.d/lab.conf
runuser -u ada -- sh -ec 'cd; mkdir .ssh; ssh-keygen -t ed25519 -N "" -f .ssh/id_ed25519; cp .ssh/*.pub .ssh/authorized_keys'
