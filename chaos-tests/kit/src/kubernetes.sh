#!/bin/sh
# Runs Kubernetes with one node until it is killed: `kubernetes.sh PROGRAMS FOLDER`. PROGRAMS has its programs, and
# FOLDER gets all of its files. It changes interfaces, mounts and routes, so it needs namespaces of its own.
set -eu
PATH="$1:$PATH"
cd "$2"
address=10.250.0.1

# start NAME COMMAND ...
start() {
    log="$1.log"
    shift
    "$@" >"$log" 2>&1 &
}

# The address of the node. The route is for programs that look for one, and leads nowhere.
ip link add uplink type veth peer name nowhere
ip address add "$address/24" dev uplink
ip link set nowhere up
ip link set uplink up
ip route add default via 10.250.0.2
echo 1 >/proc/sys/net/ipv4/ip_forward
# CoreDNS, so that no program asks the name server of this machine.
echo "nameserver $address" >resolv.conf
mount --bind resolv.conf /etc/resolv.conf

# The kubelet changes these settings of the kernel, which are those of the whole machine. It gets copies.
for setting in vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_maxkeys \
    kernel/keys/root_maxbytes; do
    copy="$(echo "$setting" | tr / -)"
    cat "/proc/sys/$setting" >"$copy"
    mount --bind "$copy" "/proc/sys/$setting"
done

# Some programs also write to folders that they do not let others choose.
mkdir -p certificates cni containerd hosts /run/containerd
for folder in /run/containerd /var/lib /var/log; do mount -t tmpfs tmpfs "$folder"; done
openssl genrsa -out certificates/accounts.key 2048 2>/dev/null
openssl rsa -in certificates/accounts.key -pubout -out certificates/accounts.pub 2>/dev/null
token="$(openssl rand -hex 16)"
echo "$token,admin,1,system:masters" >tokens.csv
cat >kubeconfig <<END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://$address:6443", certificate-authority: certificates/apiserver.crt}}]
users: [{name: admin, user: {token: "$token"}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END
# The kubelet has only the rights of a node, as in real clusters.
echo "node-$token,system:node:node,2,system:nodes" >>tokens.csv
sed "s/$token/node-$token/" kubeconfig >kubelet.kubeconfig
export KUBECONFIG="$PWD/kubeconfig"

start etcd etcd --data-dir etcd --unsafe-no-fsync \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
    --listen-peer-urls http://127.0.0.1:2380
start apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates \
    --bind-address "$address" --advertise-address "$address" --service-cluster-ip-range 10.96.0.0/16 \
    --token-auth-file tokens.csv --authorization-mode Node,RBAC --allow-privileged --enable-admission-plugins NodeRestriction \
    --kubelet-preferred-address-types InternalIP \
    --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file certificates/accounts.pub \
    --service-account-signing-key-file certificates/accounts.key --disable-admission-plugins ServiceAccount
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 0.5; done

start controllers kube-controller-manager --kubeconfig kubeconfig --leader-elect=false \
    --service-account-private-key-file certificates/accounts.key --root-ca-file certificates/apiserver.crt
start scheduler kube-scheduler --kubeconfig kubeconfig --leader-elect=false
start proxy kube-proxy --kubeconfig kubeconfig --cluster-cidr 10.244.0.0/16 --hostname-override node \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0

cat >cni/10-bridge.conflist <<END
{"cniVersion": "0.4.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isGateway": true,
 "ipMasq": true, "hairpinMode": true, "ipam": {"type": "host-local", "dataDir": "$PWD/addresses",
 "ranges": [[{"subnet": "10.244.0.0/24"}]], "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
root = "$PWD/containerd"
state = "/run/containerd/state"
[grpc]
address = "$PWD/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "docker.io/library/pause:1"
restrict_oom_score_adj = true
[plugins."io.containerd.grpc.v1.cri".containerd]
snapshotter = "overlayfs"
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = "/usr/lib/cni"
conf_dir = "$PWD/cni"
[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "$PWD/hosts"
END
start containerd containerd --config containerd.toml
until ctr --address containerd.sock version >/dev/null 2>&1; do sleep 0.2; done
ctr --address containerd.sock --namespace k8s.io images import --base-name docker.io/library/pause pause.tar

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
clusterDNS: ["$address"]
clusterDomain: cluster.local
containerRuntimeEndpoint: "unix://$PWD/containerd.sock"
enforceNodeAllocatable: []
# The disk of this machine may be nearly full.
evictionHard: {nodefs.available: "1%", imagefs.available: "1%"}
failSwapOn: false
localStorageCapacityIsolation: false
volumePluginDir: "$PWD/plugins"
END
start kubelet kubelet --config kubelet.yaml --kubeconfig kubelet.kubeconfig --root-dir "$PWD/kubelet" \
    --hostname-override node --node-ip "$address" \
    --image-credential-provider-bin-dir "$PWD" --image-credential-provider-config "$PWD/providers.yaml"

cat >Corefile <<END
cluster.local:53 {
    bind $address
    kubernetes cluster.local {
        kubeconfig $PWD/kubeconfig test
    }
}
END
start coredns coredns -conf Corefile

# This fails while the node is unknown.
until kubectl wait --for condition=Ready node/node >/dev/null 2>&1; do sleep 0.5; done
touch ready
wait
