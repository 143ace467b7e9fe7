# Functions for the rows of commands.txt.

# Another registry. It also accepts webhooks at its root.
OTHER=10.0.0.1:6000

start_upstream() {
    start_distribution
    tar -cf layer.tar .profile
    skopeo copy --dest-tls-verify=false tarball:layer.tar "docker://$OTHER/app:v1"
    openssl ecparam -name prime256v1 -genkey | openssl pkey -pubout -out /mnt/signer.pub
}

# Whether the names in the input are those of all nodes, each once.
each_node_once() { sort | xargs printf '[%s]' | sed 's/.*/<&>/' | has '<[ap-south-1][eu-west-1][eu-west-2][us-east-1]>'; }

# Leaves one line about the repository `probe` in the audit log of each node.
probe_each_node() {
    local address
    for address in 10.0.1.10 10.0.1.11 10.0.2.10 10.0.3.10; do
        curl -sSk -u nobody:wrong "https://$address:5000/v2/probe/tags/list"
    done
}
