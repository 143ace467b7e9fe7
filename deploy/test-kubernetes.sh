# Sourced by test.sh: programs from conda-forge with which tests install Portolan on Kubernetes and with Docker Compose.
#
#   install_kubernetes       Kubernetes, with everything that a cluster on this machine needs, in $kubernetes/bin
#   install_compose          docker-compose, in $tools
#
# Without micromamba, these tests are skipped.

kubernetes="$tools/kubernetes"

install_kubernetes() {
    install_from_conda "$kubernetes" kubernetes-server=1.34.3 kubernetes-node=1.34.3 kubernetes-client=1.34.3 \
        etcd=3.4.16 coredns=1.8.4 kubernetes-helm=4.2.0 ||
        echo "cannot install Kubernetes from conda-forge; its tests will be skipped" >&2
}

install_compose() {
    if install_from_conda "$tools/compose" docker-compose=5.5.1; then
        ln -sf compose/bin/docker-compose "$tools/docker-compose"
    else
        echo "cannot install docker-compose from conda-forge; its test will be skipped" >&2
    fi
}
