# The chart behind Traefik.

PATH="$PATH:/opt/tools/kubernetes/bin"
api=https://10.0.0.1:6443

start_api_server() {
    echo 'token,admin,admin,system:masters' >tokens.csv
    serve etcd etcd --unsafe-no-fsync
    serve apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv \
        --bind-address 10.0.0.1 --advertise-address 10.0.0.1 --service-cluster-ip-range 10.0.96.0/24 \
        --service-account-issuer "$api" --service-account-key-file /mnt/company/registry.key \
        --service-account-signing-key-file /mnt/company/registry.key

    kubectl config set-cluster test --server "$api" --certificate-authority certificates/apiserver.crt
    kubectl config set-credentials admin --token token
    kubectl config set-context test --cluster test --user admin
    kubectl config use-context test
    within=300 eventually kubectl get namespace default
}

# Leaves the environment of the pod and the address of its Service in /mnt.
install_chart() {
    kubectl create secret tls registry --cert /mnt/company/registry.pem --key /mnt/company/registry.key
    jq -n '{apiVersion: "networking.k8s.io/v1", kind: "IngressClass", metadata: {name: "traefik"},
        spec: {controller: "traefik.io/ingress-controller"}}' | kubectl apply --filename -
    helm install portolan /checkout/deploy/chart --no-hooks --values values.yaml \
        --set-json 'regions=[{"name": "main", "replicas": 1}]'

    kubectl get service portolan --output 'jsonpath={.spec.ports[0].appProtocol}.' | has http.
    kubectl get service portolan --output 'jsonpath={.spec.clusterIP}' >/mnt/service
    kubectl get statefulset portolan-main --output json |
        jq -r '.spec.template.spec.containers[0].env[] | select(.value) | "\(.name)=\(.value | @sh)"' |
        sed 's/$(POD_NAME)/portolan-main-0/' >/mnt/environment
}

start_traefik() {
    serve traefik traefik --global.checkNewVersion=false --entryPoints.websecure.address=:443 \
        --entryPoints.websecure.http.tls=true --entryPoints.websecure.transport.respondingTimeouts.readTimeout=1h \
        --providers.kubernetesingress.endpoint="$api" --providers.kubernetesingress.token=token \
        --providers.kubernetesingress.certauthfilepath=certificates/apiserver.crt
}

start_pod() {
    ip address add "$(</mnt/service)/16" dev eth0
    echo '10.0.1.10 portolan-main-0.portolan-main.default.svc' >>/etc/hosts
    mkdir /etc/portolan/cluster
    portolan cluster secret --file /etc/portolan/cluster/secret
    # The variables of the image, then those of the chart.
    grep -oP '"\KPORTOLAN_\w+=[^"]+' /checkout/deploy/package/image.sh | cat - /mnt/environment >/etc/default/portolan
    systemctl start portolan

    eventually curl -fsS localhost:9100/readyz/write
    portolan user add admin --role admin --json | jq -j .secret >/mnt/secret

    # The probes of a cluster with IPv6, if this kernel supports IPv6.
    if grep -qs lo /proc/net/if_inet6; then
        curl -fsS 'http://[::1]:9100/readyz' 'http://[::1]:5000/readyz'
        : </dev/tcp/::1/7000
    fi
}

use_the_ingress() {
    export REGISTRY=registry.example.org PORTOLAN_SERVER=registry.example.org
    eventually curl -fsS "https://$REGISTRY/readyz"
    portolan login "$REGISTRY" -u admin --password-stdin </mnt/secret

    push team/app:v1 20M
    pull team/app:v1
    eventually prints 192.0.2.10 portolan audit --repo team --json
}
