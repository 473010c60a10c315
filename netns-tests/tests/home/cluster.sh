#!/bin/sh -e
# Starts a Kubernetes cluster of one machine, with the images of Docker.
mkdir -p /srv/cluster /etc/cni/net.d
cd /srv/cluster
address=$(ip -4 -brief address show eth0 | awk '{ sub("/.*", "", $3); print $3 }')
start() { name=$1; shift; systemd-run --quiet --unit "$name" -p Delegate=yes -p Restart=always "$name" "$@"; }

openssl genrsa -out accounts.key 2048
echo 'testing,admin,1,"system:masters"' > tokens.csv
kubectl config set-cluster lab --server="https://$address:6443" --insecure-skip-tls-verify
kubectl config set-credentials admin --token=testing
kubectl config set-context lab --cluster=lab --user=admin
kubectl config use-context lab
config=--kubeconfig=/root/.kube/config

start etcd --data-dir /run/etcd
start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir="$PWD/certs" --token-auth-file="$PWD/tokens.csv" \
    --authorization-mode=RBAC --service-account-key-file="$PWD/accounts.key" --service-account-signing-key-file="$PWD/accounts.key" \
    --service-account-issuer="https://$address:6443" --service-cluster-ip-range=10.96.0.0/12 --kubelet-preferred-address-types=InternalIP
until kubectl get --raw /readyz 2>/dev/null; do sleep 1; done
start kube-controller-manager $config --leader-elect=false --service-account-private-key-file="$PWD/accounts.key" --root-ca-file="$PWD/certs/apiserver.crt"
start kube-scheduler $config --leader-elect=false
start kube-proxy $config --cluster-cidr=10.244.0.0/24 --oom-score-adj=0 --conntrack-max-per-core=0 \
    --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0

docker save --output images.tar busybox:1.37 localhost/hopmesh
systemctl disable --now docker.socket docker containerd
iptables --policy FORWARD ACCEPT
cat > /etc/containerd/config.toml <<END
version = 2
root = "/var/lib/private/containerd"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/busybox:1.37"
restrict_oom_score_adj = true
disable_hugetlb_controller = true
disable_apparmor = true
cni.bin_dir = "/usr/lib/cni"
END
cat > /etc/cni/net.d/pods.conflist <<END
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [
  { "type": "bridge", "bridge": "cni0", "isDefaultGateway": true, "ipMasq": true, "ipam": { "type": "host-local", "subnet": "10.244.0.0/24" } }] }
END
systemctl start containerd
ctr --namespace k8s.io images import images.tar

# The kubelet insists on these values. It gets copies, so that the real kernel keeps its own.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    copy=$(basename "${setting%=*}")
    echo "${setting#*=}" > "$copy"
    mount --bind "$copy" "/proc/sys/${setting%=*}"
done
rm -f /dev/kmsg
mkfifo /dev/kmsg
systemd-run --quiet sh -c 'exec sleep infinity <>/dev/kmsg'
cat > kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
failSwapOn: false
cgroupsPerQOS: false
enforceNodeAllocatable: []
oomScoreAdj: 0
evictionHard: {}
imageGCHighThresholdPercent: 100
localStorageCapacityIsolation: false
resolvConf: /run/systemd/resolve/resolv.conf
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
END
start kubelet $config --config="$PWD/kubelet.yaml" --root-dir=/var/lib/private/kubelet --node-ip="$address"

# The cluster has no provisioner, so the claims of our manifests get these volumes.
for number in 1 2; do
    install -d --mode=1777 "/srv/volume-$number"
    kubectl apply --filename - <<END
{ "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "volume-$number" },
  "spec": { "capacity": { "storage": "1Gi" }, "accessModes": ["ReadWriteOnce"], "hostPath": { "path": "/srv/volume-$number" } } }
END
done
