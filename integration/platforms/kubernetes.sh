#!/usr/bin/env bash
# A real Kubernetes with one machine, in namespaces of its own: `kubernetes.sh IMAGE COMMAND…`, in an empty directory, as the first process
# of these namespaces. It runs the command when pods can start, and everything ends with it.
set -euo pipefail
image=$1 here=$PWD
shift
mount --make-rprivate /
# The kubelet sees only the cgroups below those of the test.
hierarchies=$(awk '$3 == "cgroup" || $3 == "cgroup2" {print $2, $3, $4}' /proc/mounts)
umount -R /sys
mount -t sysfs sysfs /sys
grep -q '^/sys/fs/cgroup ' <<<"$hierarchies" || mount -t tmpfs cgroups /sys/fs/cgroup
while read -r place kind options; do mkdir -p "$place" && mount -t "$kind" -o "$options" cgroup "$place"; done <<<"$hierarchies"
for dir in /run /var/lib /var/log /opt; do mkdir -p "own$dir" && mount --bind "own$dir" "$dir"; done
# The kubelet would set these for the whole machine.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 kernel/keys/root_maxkeys=1000000 \
    kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp -p own) && echo "${setting#*=}" >"$file" && mount --bind "$file" "/proc/sys/${setting%=*}"
done
printf 'nameserver 10.78.0.1\n' >resolv.conf && mount --bind resolv.conf /etc/resolv.conf
mount --make-rshared /
hostname machine
ip link set lo up
ip link add pods type bridge && ip address add 10.78.0.1/16 dev pods && ip link set pods up
ip route add 10.79.0.0/24 dev pods
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY

export KUBECONFIG=$here/kubeconfig
echo 'admin-token,admin,1,system:masters' >tokens.csv
openssl genrsa -out accounts.key 2048 2>/dev/null
{
    kubectl config set-cluster test --server https://10.78.0.1:6443 --insecure-skip-tls-verify
    kubectl config set-credentials admin --token admin-token
    kubectl config set-context test --cluster test --user admin
    kubectl config use-context test
} >/dev/null
mkdir cni
cat >cni/10-pods.conflist <<'END'
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "pods", "isGateway": true, "hairpinMode": true,
  "ipam": {"type": "host-local", "subnet": "10.78.0.0/16", "gateway": "10.78.0.1", "routes": [{"dst": "0.0.0.0/0"}]}}]}
END
cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_hugetlb_controller = true
cni = { bin_dir = "/usr/lib/cni", conf_dir = "$here/cni" }
END
cat >kubelet.yaml <<'END'
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: cgroupfs
failSwapOn: false
oomScoreAdj: 0
protectKernelDefaults: true
makeIPTablesUtilChains: false
resolvConf: ""
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 10Mi}
clusterDNS: [10.78.0.1]
clusterDomain: cluster.local
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
END
printf 'cluster.local:53 {\n bind 10.78.0.1\n kubernetes cluster.local {\n  kubeconfig %s test\n }\n}\n' "$KUBECONFIG" >Corefile

serve() { "$@" >"$1.log" 2>&1 & }
await() { timeout 300 sh -c 'until "$@" >/dev/null 2>&1; do sleep 1; done' - "$@"; }

serve etcd --data-dir etcd
serve containerd --config containerd.toml
serve kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs --advertise-address 10.78.0.1 --token-auth-file tokens.csv \
    --authorization-mode RBAC --service-cluster-ip-range 10.79.0.0/24 --service-account-key-file accounts.key \
    --service-account-signing-key-file accounts.key --service-account-issuer https://kubernetes.default.svc \
    --kubelet-preferred-address-types InternalIP --feature-gates PodTopologyLabelsAdmission=true
await ctr version
ctr -n k8s.io images import "$image" >/dev/null
# A pod's first container only holds its namespaces. No registry can be reached, so it is made here.
mkdir pause
echo 'int pause(void); void _exit(int); void (*signal(int, void (*)(int)))(int); int main(void) { signal(15, _exit); for (;;) pause(); }' |
    cc -static -x c -o pause/pause -
(
    cd pause && tar -cf layer.tar pause
    printf '{"architecture": "%s", "os": "linux", "config": {"Entrypoint": ["/pause"]}, "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
        "$(tar -xOf "$image" config.json | sed -n 's/.*"architecture": "\([^"]*\)".*/\1/p')" "$(sha256sum layer.tar | cut -d' ' -f1)" >config.json
    echo '[{"Config": "config.json", "RepoTags": ["localhost/pause:1"], "Layers": ["layer.tar"]}]' >manifest.json
    tar -c manifest.json config.json layer.tar | ctr -n k8s.io images import - >/dev/null
)
await kubectl get --raw /readyz
serve kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false --service-account-private-key-file accounts.key \
    --root-ca-file certs/apiserver.crt --node-monitor-grace-period 10m
serve kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
serve kubelet --kubeconfig "$KUBECONFIG" --node-ip 10.78.0.1 --config kubelet.yaml --node-labels topology.kubernetes.io/zone=west
serve kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --conntrack-max-per-core 0 --oom-score-adj 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
serve coredns -conf Corefile
await kubectl wait --for condition=Ready node/machine
"$@"
