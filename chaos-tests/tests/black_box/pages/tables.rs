//! The pages with their clusters, and everything that the tests replace or leave out.

/// The programs of this crate.
pub(super) const CHAOS: &str = env!("CARGO_BIN_EXE_portolan-chaos");
pub(super) const WAN: &str = env!("CARGO_BIN_EXE_portolan-wan");

/// Pages whose commands need the same cluster.
pub(super) struct PageGroup {
    /// The pages, in the order of a new reader.
    pub(super) pages: &'static [&'static str],
    /// Names of the nodes that run on machines of their own. One empty name: `portolan dev` runs all of them.
    pub(super) machines: &'static [&'static str],
    /// Registry of the first node, as on the pages.
    pub(super) registry: &'static str,
    /// The container engine: its client, its server, the command that starts the server, and a part of its output when
    /// it is ready.
    pub(super) engine: Option<[&'static str; 4]>,
    /// Texts on the pages with their replacements. `{0}` to `{3}` are loopback addresses that no other test uses, and
    /// `{address}` is that of the machine. `{machine}` is its root folder, and `{home}` the home folder of the reader.
    pub(super) changes: &'static [(&'static str, &'static str)],
}

/// The cluster that `deploy/demo.sh --keep` leaves running.
pub(super) const ONE_MACHINE: PageGroup = PageGroup {
    // The last page demands credentials from then on.
    pages: &[
        "README.md",
        "docs/placement.md",
        "docs/reads.md",
        "docs/upstreams.md",
        "docs/cache-gates.md",
        "docs/sites.md",
        "docs/deltas.md",
        "docs/object-storage.md",
        "docs/events.md",
        "docs/metrics.md",
        "docs/audit.md",
        "docs/deletion.md",
        "docs/usage.md",
        "docs/console.md",
        "docs/encryption.md",
        "docs/settings.md",
        "docs/access.md",
    ],
    machines: &[""],
    registry: "localhost:5001",
    engine: Some([
        "docker",
        "dockerd",
        "dockerd --data-root=$HOME/docker --exec-root=$HOME/exec --pidfile=$HOME/pid --host=$DOCKER_HOST --bridge=none \
         --iptables=false",
        "API listen on",
    ]),
    changes: &[
        ("localhost", "{0}"),
        ("deploy/demo.sh --keep", "deploy/demo.sh --keep --address {0}"),
        // The tests do not depend on Docker Hub.
        ("docker pull busybox", "docker import layer.tar.gz busybox"),
        // `portolan top` runs until somebody presses `q`.
        ("portolan top", "portolan top --once"),
    ],
};

/// The cluster of `docs/member-list.md`.
pub(super) const THREE_MACHINES: PageGroup = PageGroup {
    pages: &[
        "docs/install.md",
        "docs/containers.md",
        "docs/kubernetes.md",
        "docs/member-list.md",
        "docs/operating.md",
        "docs/upgrade.md",
        "docs/nodes.md",
        "docs/certificates.md",
        "docs/troubleshooting.md",
        "docs/clients.md",
        "docs/sign-in.md",
        "deploy/METRICS.md",
    ],
    machines: &["eu-west-1", "us-east-1", "ap-south-1"],
    registry: "10.0.1.10:5000",
    engine: Some([
        "ctr",
        "containerd",
        "printf 'version = 2\\ndisabled_plugins = [\"io.containerd.grpc.v1.cri\", \"io.containerd.internal.v1.opt\"]\\n' \
         >containerd.toml; containerd --config=containerd.toml --root=$HOME/root --state=$HOME/state \
         --address=$CONTAINERD_ADDRESS",
        "containerd successfully booted",
    ]),
    changes: &[
        // The commands of the later pages do not sign in. `serve` tests the configuration with TLS and roles.
        ("tls_cert = \"/etc/portolan/registry.pem\"\ntls_key = \"/etc/portolan/registry.key\"", "plain_http = true"),
        ("mode = \"enforce\"", "mode = \"open\""),
        // The configuration is not in `/etc`, where the command looks for the address of its node.
        ("sudo portolan cluster status", "sudo portolan cluster status --server http://10.0.1.10:5000"),
        ("10.0.1.10", "{1}"),
        ("10.0.2.10", "{2}"),
        ("10.0.3.10", "{3}"),
        ("0.0.0.0", "{address}"),
        ("/etc/portolan", "{machine}/etc/portolan"),
        ("/var/lib/portolan", "{machine}/var/lib/portolan"),
        ("/etc/containerd/certs.d", "{home}/hosts"),
    ],
};

/// The cluster of `chaos-tests/TESTING.md`.
pub(super) const EMULATED_WAN: PageGroup = PageGroup {
    pages: &["CONTRIBUTING.md", "chaos-tests/TESTING.md", "chaos-tests/SOAK.md"],
    machines: &[""],
    registry: "10.77.1.1:5001",
    engine: None,
    changes: &[],
};

pub(super) const GROUPS: [&PageGroup; 3] = [&ONE_MACHINE, &THREE_MACHINES, &EMULATED_WAN];

/// Pages whose commands other tests type: `runbook`, because each section needs a cluster of its own,
/// `production`, which has TLS and a balancer, and `clients`, which has cosign, oras and other registries.
pub(super) const RUNBOOK: [&str; 8] = [
    "docs/backup.md",
    "docs/downstreams.md",
    "docs/recipes.md",
    "docs/recovery.md",
    "docs/routing.md",
    "docs/scanning.md",
    "docs/signing.md",
    "docs/tutorial.md",
];

/// Pages of [`RUNBOOK`] whose own tests compare the shown output.
pub(super) const COMPARED: [&str; 3] = ["docs/downstreams.md", "docs/scanning.md", "docs/tutorial.md"];

/// Pages whose shown output needs a special situation, with the function of `scenes.sh` that prepares it.
pub(super) const SCENES: [(&str, &str); 5] = [
    ("docs/install.md", "new_cluster"),
    ("docs/object-storage.md", "bucket"),
    ("docs/recovery.md", "lost_majority"),
    ("docs/sites.md", "site"),
    ("docs/upstreams.md", "cache"),
];

/// Commands that run until Ctrl-C, with a part of their output when the reader may continue.
pub(super) const SERVERS: [(&str, &str); 3] = [
    ("deploy/demo.sh --keep", "Ctrl-C stops the cluster"),
    ("portolan dev", "Ctrl-C stops the cluster"),
    ("portolan serve", "serving"),
];

/// Programs that would change this machine, with the scripts that replace them.
pub(super) const PROGRAMS: [(&str, &str); 3] = [
    // `deploy/demo.sh` finds the program under test where cargo puts it.
    ("cargo", "[ \"$1\" = build ]"),
    ("apt-get", "exec /usr/bin/apt-get --simulate \"$@\""),
    ("sudo", "exec \"$@\""),
];

const SIGN_IN: &str = "it needs an identity provider; the tests `sign_in` start the providers";

/// First words of commands that these tests do not run, with the reason and the place where they run.
pub(super) const ELSEWHERE: [(&str, &str); 43] = [
    ("cargo test", "deploy/test.sh unit runs the same tests"),
    ("cargo clippy", "deploy/test.sh lint runs it"),
    ("cargo nextest", "it runs these tests"),
    ("deploy/test.sh", "it runs these tests"),
    ("deploy/package.sh", "it takes half an hour; deploy/test.sh packages packs the program under test"),
    ("cargo install", "it takes half an hour"),
    ("sudo apt-get install ./portolan", "the test `packages` installs the package"),
    ("rustup target add", "it changes the toolchain"),
    ("sudo dnf install", "the tests `platforms::rpm` install the package with rpm"),
    ("skopeo copy --all oci-archive:", "the test `platforms::image` copies the image"),
    ("docker load", "the test `packages::image` loads the image"),
    ("docker run", "the test `packages::image` runs it with podman"),
    ("docker compose", "the test `compose` runs it"),
    ("helm", "the test `kubernetes` installs the chart"),
    ("deploy/demo.sh ", "the next block of the README runs the same demo with --keep"),
    ("cargo build", "it takes minutes; the steps of deploy/test.sh begin with it"),
    ("portolan-chaos run", "it takes minutes; deploy/test.sh faults runs the scenarios"),
    ("portolan-chaos soak", "it takes hours; deploy/test.sh faults runs shorter scenarios"),
    ("portolan-chaos dr", "it takes minutes; deploy/test.sh faults runs the same faults"),
    ("portolan-chaos judge", "it needs a recorded run; deploy/test.sh faults judges each run"),
    ("portolan-chaos sabotage", "it takes minutes; deploy/test.sh faults runs it"),
    ("node/oci/fuzz/run.sh", "it takes minutes; deploy/test.sh fuzz compiles the targets"),
    ("portolan cluster remove", "the next pages need all machines; the test `membership` removes nodes"),
    ("sudo portolan cluster create", "it writes to /etc and /var/lib; each test in `production` begins with it"),
    ("sudo portolan cluster join", "each test in `production` runs the printed ones"),
    ("portolan cluster token", "the cluster of the pages has a member list; the test `joining` creates tokens"),
    ("portolan cluster replace", "the test `joining` replaces a node"),
    ("portolan cluster trust", "the test `trust` replaces the CA of clusters"),
    (
        "sudo portolan client-config",
        "the cluster of the pages has no CA of its own; the test `clients::mirrors` runs it",
    ),
    ("portolan webhook", "it needs a receiver; the tests `clients::webhooks` start some"),
    ("portolan site ls --image", "it needs a site; the tests `sites` start one"),
    ("portolan upstream", "it needs another registry; the tests `clients::upstreams` start one"),
    ("portolan gate override", "it needs a withheld image; the test `settings_file::cache_gates` has one"),
    ("portolan storage set", "it needs a bucket; the tests `buckets` start MinIO"),
    ("portolan cluster encryption set", "the nodes need a master key; the tests `encryption` give them one"),
    ("portolan provider set", SIGN_IN),
    ("portolan group add", SIGN_IN),
    ("portolan role grant team ", SIGN_IN),
    ("portolan robot add ci --identity", SIGN_IN),
    ("portolan robot add prod-pull", SIGN_IN),
    ("kubectl", "it needs a Kubernetes cluster; the test `kubernetes` runs one"),
    ("sudo chown", "it needs the user of the package"),
    ("sudo systemctl", "it needs systemd; the test `packages` runs it"),
];

/// Configuration files by language, with the program that checks them and its command. The file has the name `block`.
pub(super) const CHECKS: [(&str, &str, &str); 3] = [
    (
        "yaml",
        "promtool",
        "cp block prometheus.yml; cp deploy/prometheus-alerts.yaml .; promtool check config prometheus.yml",
    ),
    (
        "promql",
        "promtool",
        "{ printf 'groups:\\n- name: page\\n  rules:\\n  - record: page\\n    expr: |\\n'; sed 's/^/      /' block; } \
         >rules.yml; promtool check rules rules.yml",
    ),
    ("toml", "ctr", "mkdir -p ~/hosts/registry.example; cp block ~/hosts/registry.example/hosts.toml"),
];

/// Programs of other projects. The commands of a missing one are skipped.
pub(super) const OPTIONAL: [&str; 3] = ["apt-get", "fuser", "promtool"];

/// Languages of blocks that show the output of programs, or diagrams. `encryption::backups` runs the one in Python,
/// and `production` the balancers.
pub(super) const OUTPUT: [&str; 7] = ["", "haproxy", "json", "mermaid", "nginx", "python", "text"];
