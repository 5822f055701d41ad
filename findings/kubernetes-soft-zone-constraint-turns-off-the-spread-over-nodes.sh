#!/usr/bin/env bash
# Kubernetes: if the nodes have no zone, a soft topology spread constraint for zones turns off the pod's constraint for nodes.
#
# Guess:    With `ScheduleAnyway`, a constraint is only a preference. If no node has its label, it has no effect, and the other one still works.
# Reality:  The scheduler scores a node only if it has the labels of all the pod's constraints. So no node gets a score for the spread, and
#           nothing warns. Here, one node is much larger than the other two, and gets all three pods instead of one.
# Version:  Kubernetes 1.34.3. Needs micromamba, openssl, iproute2, and the right to create namespaces
# Source:   https://github.com/kubernetes/kubernetes
set -euo pipefail
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
cd "$dir"
micromamba create -y -q -p "$dir/env" -c conda-forge kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 >/dev/null
openssl genrsa -out accounts.key 2048 2>/dev/null
echo token,admin,1,system:masters >tokens
cat >run.sh <<'RUN'
ip link set lo up
ip addr add 10.0.0.1/32 dev lo
kubectl config set-cluster test --server https://10.0.0.1:6443 --insecure-skip-tls-verify >/dev/null
kubectl config set-credentials test --token token >/dev/null
kubectl config set-context test --cluster test --user test >/dev/null
kubectl config use-context test >/dev/null
etcd --data-dir etcd 2>etcd.log &
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir . --advertise-address 10.0.0.1 --token-auth-file tokens \
  --service-account-key-file accounts.key --service-account-signing-key-file accounts.key --service-account-issuer https://test \
  --disable-admission-plugins ServiceAccount,TaintNodesByCondition 2>apiserver.log &
until kubectl get namespace default >/dev/null 2>&1; do sleep 1; done
kubectl version >&2
for node in large:1000 small1:4 small2:4; do
  kubectl create -f - >/dev/null <<YAML
apiVersion: v1
kind: Node
metadata: { name: ${node%:*}, labels: { kubernetes.io/hostname: ${node%:*} } }
status: { capacity: { cpu: ${node#*:}, memory: ${node#*:}Gi, pods: 100 } }
YAML
done
kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0 2>scheduler.log &

# Creates three pods with one constraint for each label, and prints how many nodes they get.
spread() {
  local app=$1 constraints=
  for label in "${@:2}"; do
    constraints+="{ maxSkew: 1, topologyKey: $label, whenUnsatisfiable: ScheduleAnyway, labelSelector: { matchLabels: { app: $app } } },"
  done
  for i in 1 2 3; do
    kubectl create -f - >/dev/null <<YAML
apiVersion: v1
kind: Pod
metadata: { name: $app-$i, labels: { app: $app } }
spec:
  topologySpreadConstraints: [$constraints]
  containers: [{ name: main, image: none, resources: { requests: { cpu: 1, memory: 1Gi } } }]
YAML
  done
  kubectl wait pod -l "app=$app" --for condition=PodScheduled --timeout 2m >/dev/null
  kubectl get pod -l "app=$app" --no-headers -o custom-columns=:spec.nodeName | sort -u | wc -l
}
echo "$(spread one kubernetes.io/hostname) $(spread two kubernetes.io/hostname topology.kubernetes.io/zone)"
RUN
# The control plane has a network of its own, and ends with run.sh.
counts=$(PATH="$dir/env/bin:$PATH" HOME=$dir KUBECONFIG=$dir/kubeconfig \
  timeout -s KILL 300 unshare --map-root-user --net --pid --fork --kill-child bash -e run.sh)
echo "nodes for three pods, with a constraint for nodes: ${counts% *}; with one more for zones: ${counts#* }"
if [ "$counts" = "3 1" ]; then echo "as described"; else
  echo "CHANGED: the text above is no longer true"
  exit 1
fi
