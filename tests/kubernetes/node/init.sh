#!/usr/bin/env bash
# The first process of the node. Its end is also that of all processes, mounts and network devices of the node.
# It ends when its standard input is closed, or when the file `wanted` is deleted.
set -euo pipefail
[ $$ = 1 ] || { echo "Only contain.sh may start this script." >&2; exit 1; }
ADDRESS=10.200.0.1

# Until /proc is mounted again, it shows the id that this process has outside.
read -r pid _ </proc/self/stat
echo "$pid" >pid
mount -t proc proc /proc
hostname node

mount -t tmpfs tmpfs /run
mkdir /run/node etc etc-work home lib log sysctl
mount --bind . /run/node
cd /run/node
mount --bind lib /var/lib
mount --bind log /var/log
mount -t overlay -o lowerdir=/etc,upperdir=etc,workdir=etc-work overlay /etc
rm -f /etc/hosts /etc/resolv.conf
printf '127.0.0.1 localhost\n%s node\n' $ADDRESS >/etc/hosts
printf 'nameserver %s\nsearch svc.cluster.local cluster.local\noptions ndots:5\n' $ADDRESS >/etc/resolv.conf

# In the cgroup namespace, the root of each hierarchy is the new cgroup.
umount -R /sys
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs tmpfs /sys/fs/cgroup
for controllers in $(cut -d: -f2 /proc/self/cgroup); do
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    mount -t cgroup -o "${controllers/name=/none,name=}" cgroup "/sys/fs/cgroup/${controllers#name=}"
done

# Only the settings of the network namespace stay writable. Plain files show the kubelet the other values that it expects.
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p sysctl)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
mount --make-rshared /

# The bridge has no ports, and the only added route is that to the addresses of Services.
ip link set lo up
ip link add node0 up type bridge
ip address add $ADDRESS/24 dev node0
ip route add 10.96.0.0/16 dev node0
echo 1 >/proc/sys/net/ipv4/ip_forward
nft list ruleset
touch contained

certify() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -x509 -days 365 "$@"; }
start() { "$@" >"log/$1.log" 2>&1 & }
{
    certify -subj /CN=ca -keyout ca.key -out ca.crt
    certify -subj /O=system:masters/CN=admin -CA ca.crt -CAkey ca.key -keyout all.key -out all.crt \
        -addext basicConstraints=CA:FALSE -addext "subjectAltName=IP:$ADDRESS,IP:10.96.0.1,DNS:node"
    openssl genrsa -out accounts.key 2048
    start containerd --config containerd.toml
    start etcd --data-dir etcd --unsafe-no-fsync --listen-peer-urls http://127.0.0.1:17380 \
        --listen-client-urls http://127.0.0.1:17379 --advertise-client-urls http://127.0.0.1:17379
    start kube-apiserver --etcd-servers http://127.0.0.1:17379 --bind-address $ADDRESS --advertise-address $ADDRESS \
        --tls-cert-file all.crt --tls-private-key-file all.key --client-ca-file ca.crt --authorization-mode RBAC \
        --kubelet-client-certificate all.crt --kubelet-client-key all.key --kubelet-preferred-address-types InternalIP \
        --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
        --service-account-issuer https://kubernetes.default.svc --service-cluster-ip-range 10.96.0.0/16 \
        --feature-gates MutatingAdmissionPolicy=true --runtime-config admissionregistration.k8s.io/v1beta1=true
    until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 1; done
    start kube-controller-manager --kubeconfig kubeconfig --leader-elect=false --secure-port 0 --root-ca-file ca.crt \
        --service-account-private-key-file accounts.key --node-monitor-grace-period 10m \
        --flex-volume-plugin-dir /var/lib/kubelet/volume-plugins
    start kube-scheduler --kubeconfig kubeconfig --leader-elect=false --secure-port 0
    start kubelet --config kubelet.yaml --kubeconfig kubeconfig --node-ip $ADDRESS --max-open-files "$(ulimit -Hn)" \
        --node-labels topology.kubernetes.io/zone=only
    start kube-proxy --config kube-proxy.yaml
    start coredns -conf Corefile
} &

# The status of `read` is above 128 after a timeout, and 1 at the end of the input.
while [ -e wanted ] && { read -r -t 1 || [ $? -gt 128 ]; }; do :; done
