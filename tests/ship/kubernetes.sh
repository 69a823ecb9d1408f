#!/bin/bash
# SPDX-License-Identifier: Apache-2.0
# A real kube-apiserver admits contrib/kubernetes, with strict validation and the
# "restricted" Pod Security Standard. podman then runs the pods as the server has
# stored them. There is no kubelet, scheduler or cluster DNS.
set -eu
. "${top_srcdir:?}/tests/ship/lib.sh"
require etcd kube-apiserver kubectl podman curl jq openssl python3
use_podman
cd "$work"
for n in 0 1 2; do add_host "tallyfs-$n" $((n + 1)); done

step "starting the API server"
etcd --data-dir etcd >etcd.log 2>&1 &
servers=($!)
openssl genrsa -out accounts.key 2048
echo 'token,admin,admin,system:masters' >tokens.csv
kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certs \
	--advertise-address 10.0.0.254 --service-cluster-ip-range 10.1.0.0/24 \
	--token-auth-file tokens.csv --service-account-issuer https://test \
	--service-account-key-file accounts.key \
	--service-account-signing-key-file accounts.key >apiserver.log 2>&1 &
servers+=($!)
kube() {
	HOME=$work kubectl --server https://10.0.0.254:6443 --token token \
		--certificate-authority certs/apiserver.crt --namespace test "$@"
}
(eventually curl -fsSk -H "Authorization: Bearer token" https://127.0.0.1:6443/readyz) ||
	fail "$(tail etcd.log apiserver.log)"

step "the manifests are admitted without a warning"
kube create namespace test
kube label namespace test pod-security.kubernetes.io/{enforce,warn}=restricted
cp -r --no-preserve=mode "$top_srcdir/contrib/kubernetes" manifests
openssl rand -base64 64 >manifests/secret
kube apply --validate=strict --warnings-as-errors -k manifests
kube create serviceaccount default # no controller does it here
kube apply --validate=strict --warnings-as-errors -f manifests/restore.yaml
kube get -o json statefulset,secret,service,poddisruptionbudget,pod,pvc >objects.json
query() { jq -er "$1" objects.json; }
template='.items[0].spec.template'
container="$template.spec.containers[0]"
for kind in Service PodDisruptionBudget; do
	query "$template.metadata.labels as \$labels | [.items[] | select(.kind == \"$kind\") |
		.spec.selector | .matchLabels // .] | unique == [\$labels]"
done
query "[.items[].spec.ports[]?.targetPort] - [$container.ports[].name] == []"
service=$(query .items[0].spec.serviceName)
query ".items[] | select(.metadata.name == \"$service\") | .spec |
	.clusterIP == \"None\" and .publishNotReadyAddresses"
# shellcheck disable=SC2016 # these are jq's variables
query '.items[0] as $set | $set.spec.volumeClaimTemplates[0] as $claim | .items[-1] |
	.metadata.name == "\($claim.metadata.name)-\($set.metadata.name)-0" and .spec == $claim.spec'

step "the same checks reject a misspelled field and a privileged pod"
for edit in s/minReadySeconds/minReadySecond/ 's/Escalation: false/Escalation: true/'; do
	sed "$edit" manifests/statefulset.yaml >broken.yaml
	expect_status 1 kube apply --validate=strict --warnings-as-errors --dry-run=server -f broken.yaml
	expect_err 'unknown field|PodSecurity'
done
kill -KILL "${servers[@]}"

start_pod() {
	python3 "$top_srcdir/tests/ship/pod.py" objects.json "tallyfs-$1" "$work/pod$1" >arguments
	xargs -d '\n' -a arguments podman run --detach --network "ns:/run/netns/tallyfs-$1" \
		--add-host={"tallyfs-0.$service:10.0.0.1","tallyfs-1.$service:10.0.0.2","tallyfs-2.$service:10.0.0.3"}
}

# probe N KIND: send the pod the request of its startup, liveness or readiness probe.
probe() {
	curl -fsS --max-time 5 "http://10.0.0.$(($1 + 1)):$(query "$container | .${2}Probe.httpGet as \$get |
		.ports[] | select(.name == \$get.port) | \"\(.containerPort)\(\$get.path)\"")"
}

node() { podman exec "tallyfs-$1" tally "${@:2}"; }

step "a lone pod is alive but not ready"
start_pod 0
eventually probe 0 startup
probe 0 liveness
expect_status 22 probe 0 readiness

step "three pods form a cluster"
start_pod 1
start_pod 2
for n in 0 1 2; do eventually probe $n readiness; done
eventually is_redundant node 0
node 0 set greeting hello
expect hello node 2 get greeting
node 1 backup new first
node 1 backup drill
node 1 archive status

step "a pod stops cleanly, and returns on its volumes"
query "$container.lifecycle.preStop.exec.command[]" | xargs podman exec tallyfs-1
podman stop tallyfs-1
expect 0 podman inspect --format '{{.State.ExitCode}}' tallyfs-1
podman rm tallyfs-1
rm -r pod1/run pod1/secret
node 0 set outage survived
start_pod 1
eventually is_redundant node 1
expect survived node 1 get outage

step "a pod that has lost its volumes rejoins"
podman rm --force --time 0 tallyfs-0
rm -r pod0
start_pod 0
eventually is_redundant node 0
expect hello node 0 get greeting

step "a backup restores to new volumes, and the other pods join"
node 0 backup create
node 0 backup download latest >tally.backup
podman rm --force --time 0 tallyfs-{0,1,2}
rm -r pod{0,1,2}
python3 "$top_srcdir/tests/ship/pod.py" objects.json tallyfs-restore "$work/pod0" >arguments
xargs -d '\n' -a arguments podman run --detach --network none
podman exec -i tallyfs-restore tally restore --from - -D /var/lib/tally <tally.backup
podman rm --force tallyfs-restore
for n in 2 1 0; do start_pod $n; done
eventually is_redundant node 2
expect survived node 2 get outage
