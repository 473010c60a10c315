#!/bin/sh -e
# Runs in the Debian tree, and adds the programs that the tests of workloads need.
export DEBIAN_FRONTEND=noninteractive LC_ALL=C.UTF-8
mount -t proc proc /proc
printf '#!/bin/sh\nexit 101\n' > /usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
mkdir -p /etc/postgresql-common/createcluster.d
echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/none.conf
apt-get update
apt-get install --yes --no-install-recommends --option Dpkg::Options::=--force-unsafe-io \
    busybox-static catatonit crun docker-registry etcd-client etcd-server patroni podman postgresql python3 \
    python3-etcd redis-server restic
apt-get clean
rm /usr/sbin/policy-rc.d
rm -f /etc/systemd/system/*.wants/etcd* /etc/systemd/system/*.wants/patroni* /etc/systemd/system/*.wants/postgresql* \
    /etc/systemd/system/*.wants/docker-registry* /etc/systemd/system/*.wants/redis* \
    /etc/systemd/system/*.wants/podman*.service /etc/systemd/system/timers.target.wants/*
: > /etc/machine-id
