//! The commands of each client, as its users type them.

use super::super::containerd::start_containerd;
use super::super::daemon::Daemon;
use super::super::docker::start_engine;
use portolan_test_kit::{Result, tool};

/// A client with its commands. Spaces separate the words of a command, and these texts are replaced:
///
/// - `{host}`: the registry;
/// - `{folder}`: the first part of the repository's name, and `{image}`: the whole name of an image there;
/// - `{home}`: the folder in which the commands run. It has an image as the OCI layout `image` and its layer as
///   `root.tar`;
/// - `{store}`: options of podman and buildah for their own storage;
/// - `{user}`: the credentials of a client that stores none, while it is signed in.
pub(super) struct ClientCommands {
    pub(super) name: &'static str,
    /// The program must be installed.
    pub(super) program: &'static str,
    pub(super) engine: Engine,
    /// Prints the version, unless `deploy/tools.sh` has built the client.
    pub(super) version: &'static [&'static str],
    pub(super) prepare: &'static [&'static str],
    /// Gets the secret on standard input.
    pub(super) login: &'static [&'static str],
    /// Whether the login fails with a wrong secret. Other clients store the secret without asking the registry.
    pub(super) checks_login: bool,
    pub(super) push: &'static [&'static str],
    /// Pushes `root.tar`, if `push` sends only some kilobytes.
    pub(super) push_layer: &'static [&'static str],
    pub(super) pull: &'static [&'static str],
    pub(super) delete: &'static [&'static str],
    pub(super) logout: &'static [&'static str],
    /// What alice does, with her password on standard input.
    pub(super) person: &'static [&'static str],
}

/// The server that a client needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Engine {
    None,
    /// None, but the client mounts file systems.
    Root,
    Docker,
    Containerd,
}

impl ClientCommands {
    const EMPTY: Self = Self {
        name: "",
        program: "",
        engine: Engine::None,
        version: &[],
        prepare: &[],
        login: &[],
        checks_login: true,
        push: &[],
        push_layer: &[],
        pull: &[],
        delete: &[],
        logout: &[],
        person: &[],
    };

    /// Whether this machine has everything for the client. If not, prints the reason.
    pub(super) fn can_run(&self) -> bool {
        let test = format!("the login of {}", self.name);
        tool::installed_or_skip(self.program, &test) && (self.engine == Engine::None || tool::root_or_skip(&test))
    }
}

impl Engine {
    /// Starts the server, if the client needs one.
    pub(super) async fn start(self) -> Result<Option<Daemon>> {
        Ok(match self {
            Self::None | Self::Root => None,
            Self::Docker => Some(start_engine("{}").await?),
            Self::Containerd => Some(start_containerd().await?),
        })
    }
}

const DOCKER: ClientCommands = ClientCommands {
    name: "docker",
    program: "dockerd",
    engine: Engine::Docker,
    version: &["docker --host=unix://{home}/socket version --format={{.Server.Version}}"],
    prepare: &["docker --host=unix://{home}/socket import root.tar app"],
    login: &["docker --host=unix://{home}/socket login -u ci --password-stdin {host}"],
    push: &["docker --host=unix://{home}/socket tag app {image}", "docker --host=unix://{home}/socket push {image}"],
    pull: &["docker --host=unix://{home}/socket pull {image}"],
    logout: &["docker --host=unix://{home}/socket logout {host}"],
    // Docker stores a token instead of the password.
    person: &[
        "docker --host=unix://{home}/socket login -u alice --password-stdin {host}",
        "grep identitytoken .docker/config.json",
        "docker --host=unix://{home}/socket pull {image}",
        "docker --host=unix://{home}/socket push {image}",
    ],
    ..ClientCommands::EMPTY
};

pub(super) static CLIENTS: [ClientCommands; 10] = [
    DOCKER,
    ClientCommands {
        name: "containerd",
        program: "ctr",
        engine: Engine::Containerd,
        version: &["ctr --version"],
        prepare: &[
            "tar -C image -cf image.tar .",
            "ctr --address=socket images import --snapshotter=native --no-unpack --base-name={host}/app image.tar",
        ],
        checks_login: false,
        push: &["ctr --address=socket images push --plain-http {user} {image} {host}/app:v1"],
        pull: &["ctr --address=socket images pull --plain-http {user} --snapshotter=native {image}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "podman",
        program: "podman",
        engine: Engine::Root,
        version: &["podman --version"],
        prepare: &["podman {store} --tmpdir=tmp import root.tar app:v1"],
        login: &["podman {store} login --tls-verify=false --authfile=auth.json -u ci --password-stdin {host}"],
        push: &["podman {store} --tmpdir=tmp push --tls-verify=false --authfile=auth.json app:v1 {image}"],
        pull: &["podman {store} --tmpdir=tmp pull --tls-verify=false --authfile=auth.json {image}"],
        logout: &["podman {store} logout --authfile=auth.json {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "buildah",
        program: "buildah",
        engine: Engine::Root,
        version: &["buildah --version"],
        prepare: &[
            "buildah {store} from --name=work scratch",
            "buildah {store} copy work root.tar /layer",
            "buildah {store} commit work app:v1",
        ],
        login: &["buildah login --tls-verify=false --authfile=auth.json -u ci --password-stdin {host}"],
        push: &["buildah {store} push --tls-verify=false --authfile=auth.json app:v1 docker://{image}"],
        pull: &["buildah {store} pull --policy=always --tls-verify=false --authfile=auth.json {image}"],
        logout: &["buildah logout --authfile=auth.json {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "skopeo",
        program: "skopeo",
        version: &["skopeo --version"],
        login: &["skopeo login --tls-verify=false --authfile=auth.json -u ci --password-stdin {host}"],
        push: &["skopeo copy --dest-tls-verify=false --authfile=auth.json oci:image:v1 docker://{image}"],
        pull: &["skopeo copy --src-tls-verify=false --authfile=auth.json docker://{image} oci:back:v1"],
        delete: &["skopeo delete --tls-verify=false --authfile=auth.json docker://{image}"],
        logout: &["skopeo logout --authfile=auth.json {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "crane",
        program: "crane",
        login: &["crane auth login -u ci --password-stdin {host}"],
        checks_login: false,
        push: &["crane --insecure push image {image}"],
        pull: &["crane --insecure pull {image} back.tar"],
        logout: &["crane auth logout {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "oras",
        program: "oras",
        login: &["oras login --plain-http -u ci --password-stdin {host}"],
        push: &["oras cp --from-oci-layout --to-plain-http --no-tty image:v1 {image}"],
        pull: &["oras cp --from-plain-http --to-oci-layout --no-tty {image} back:v1"],
        logout: &["oras logout {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "regctl",
        program: "regctl",
        prepare: &["regctl registry set --tls=disabled --skip-check {host}"],
        login: &["regctl registry login -u ci --pass-stdin {host}"],
        checks_login: false,
        push: &["regctl image copy ocidir://image:v1 {image}"],
        pull: &["regctl image copy {image} ocidir://back:v1"],
        logout: &["regctl registry logout {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "helm",
        program: "helm",
        prepare: &["helm create chart", "cp root.tar chart", "helm package chart"],
        login: &["helm registry login --plain-http -u ci --password-stdin {host}"],
        push: &["helm push --plain-http chart-0.1.0.tgz oci://{host}/{folder}"],
        pull: &["helm pull --plain-http --version=0.1.0 oci://{host}/{folder}/chart"],
        logout: &["helm registry logout {host}"],
        ..ClientCommands::EMPTY
    },
    ClientCommands {
        name: "cosign",
        program: "cosign",
        prepare: &[
            "cosign generate-key-pair",
            "cosign signing-config create --out=services.json",
            "cosign trusted-root create --out=root.json",
        ],
        login: &["cosign login -u ci --password-stdin {host}"],
        checks_login: false,
        push: &["cosign sign --key=cosign.key --signing-config=services.json --trusted-root=root.json \
             --allow-http-registry --yes {image}"],
        push_layer: &["cosign upload blob --allow-http-registry --files=root.tar {image}"],
        pull: &["cosign verify --key=cosign.pub --trusted-root=root.json --insecure-ignore-tlog \
             --allow-http-registry {image}"],
        // cosign has no command for it.
        logout: &["rm .docker/config.json"],
        ..ClientCommands::EMPTY
    },
];
