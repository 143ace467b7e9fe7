//! The configuration and the data folder of a new node, for `portolan cluster init` and `portolan cluster join`.

mod config_text;
mod start;

pub(super) use config_text::toml_path;
use config_text::{ConfigText, encryption_table};
use portolan_cli::cli::NewNodeArgs;
use portolan_cli::commands::terminal::print_line;
use portolan_config::config::{NodeConfig, PEER_PORT, is_name, is_unspecified, node_name};
use portolan_config::data_dir::{self, DEFAULT_CONFIG};
use portolan_config::master_key::MasterKeyError;
use portolan_config::own_address::{host_name, outside_address, server_names, source_address};
use portolan_meta::id::NodeId;
use portolan_meta::row::NodeRole;
use portolan_process::error::{CommandError, SetupError};
use portolan_process::restored_data::{RESTORED, remove_remains, restoring};
use portolan_process::setup::{NodeSetup, SetupTask};
use portolan_server::enrollment::folder::{IDENTITY, NewNodeFolder};
use portolan_server::listeners::is_taken;
use portolan_server::public_tls::explain_pair;
use portolan_store::{DataDir, FolderIdentity};
use portolan_trust::TrustFolder;
use portolan_units::text::shell_word;
use serde_json::{Value, json};
use start::{AWAIT_SERVICE, FirstStart, START_SERVICE};
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// A node that is being set up.
pub(super) struct NewNode<'a> {
    args: &'a NewNodeArgs,
    folder: NewNodeFolder,
    config: PathBuf,
    pub(super) name: String,
    /// Keys and certificates of the node.
    pub(super) trust: TrustFolder,
    /// Whether its cluster is known to demand roles, whatever the configuration of the node says.
    pub(super) is_cluster_closed: bool,
}

/// The place of a new node in its cluster.
pub(super) struct Membership<'a> {
    pub(super) cluster_id: &'a str,
    /// Id of the node.
    pub(super) id: NodeId,
    pub(super) region: &'a str,
    pub(super) role: NodeRole,
    /// Address at which the other nodes reach it.
    pub(super) peer_address: &'a str,
}

impl<'a> NewNode<'a> {
    /// Locks the data folder. `founds_cluster` distinguishes the two commands.
    ///
    /// # Errors
    /// Fails if the data folder or the configuration belongs to another node, or cannot be used.
    pub(super) fn prepare(args: &'a NewNodeArgs, founds_cluster: bool) -> Result<Self, CommandError> {
        let name = args.name.clone().map_or_else(default_name, Ok)?;
        let absolute = |path: &Path| std::path::absolute(path).map_err(SetupError::file(path));
        let data_dir = absolute(args.data_dir())?;
        let config = absolute(&args.config_file())?;
        let source = args.master_key.source();
        if let Some(reason) = source.misplacement(&data_dir) {
            return Err(MasterKeyError::File(source, format!("it {reason}")).into());
        }
        data_dir::create(&data_dir).map_err(SetupError::file(&data_dir))?;
        let folder = DataDir::lock(&data_dir).map_err(SetupError::Store)?;
        let setup = NodeSetup::load(&data_dir).map_err(SetupError::file(&data_dir))?;
        let identity = FolderIdentity::load(&data_dir).map_err(SetupError::Store)?;
        // A node that has started has accepted pushes since.
        if identity.as_ref().is_none_or(|known| known.incarnation == 0) {
            remove_remains(&data_dir, false).map_err(SetupError::file(&data_dir))?;
        }
        if folder.holds_metadata() || identity.as_ref().is_some_and(|known| known.incarnation > 0 || setup.is_none()) {
            return Err(SetupError::FolderInUse(data_dir).into());
        }
        let is_other = setup.as_ref().is_some_and(|setup| setup.founds_cluster() != founds_cluster);
        if identity.is_some() && is_other {
            return Err(SetupError::OtherSetup(data_dir).into());
        }
        if config.exists() && setup.is_none_or(|setup| setup.config != config) {
            return Err(SetupError::ConfigExists(config).into());
        }
        if founds_cluster && identity.is_some() {
            eprintln!(
                "warning: a new cluster replaces the one in {}, which has never started; its options, its password \
                 and its join commands no longer apply",
                data_dir.display()
            );
        }

        let trust = TrustFolder::new(&data_dir);
        Ok(Self { args, folder: NewNodeFolder::new(folder), config, name, trust, is_cluster_closed: false })
    }

    /// Checks that the ports of the node are free. Otherwise it would fail only when it starts.
    ///
    /// # Errors
    /// Fails if another program listens on one of them.
    pub(super) fn check_ports(&self, peer_address: &str) -> Result<(), CommandError> {
        let next = |address: SocketAddr| address.port().saturating_add(1);
        let (public, ops, peer) = (self.args.public, self.args.ops, listen_address(peer_address));
        let host = peer_address.rsplit_once(':').map_or(peer_address, |(host, _)| host);
        for (address, other) in [
            (public, format!("--public {}", SocketAddr::new(public.ip(), next(public)))),
            (ops, format!("--ops {}", SocketAddr::new(ops.ip(), next(ops)))),
            (peer, format!("--peer-address {host}:{}", next(peer))),
        ] {
            if is_taken(address) {
                return Err(SetupError::PortInUse { address, other }.into());
            }
        }
        Ok(())
    }

    /// Checks the certificate for clients that the operator has given. Otherwise, a restoration would fail only at its
    /// end, when it writes the configuration.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or is not valid.
    pub(super) fn check_client_certificate(&self, region: &str, peer_address: &str) -> Result<(), CommandError> {
        self.check_key_pair()?;

        let (cluster_id, id, role) = ("", NodeId(1), NodeRole::Full);
        let text = self.config_text(&Membership { cluster_id, id, region, role, peer_address });
        let Err(mut problems) = NodeConfig::parse(&text, []) else { return Ok(()) };
        // The node does not have the certificates of its cluster yet.
        problems.0.retain(|problem| self.args.tls_cert.is_some() && problem.key.starts_with("public.tls_"));
        if problems.0.is_empty() {
            return Ok(());
        }
        Err(CommandError::Config { path: self.config.clone(), problems })
    }

    /// Checks that `--tls-key` belongs to `--tls-cert`. The check of the configuration reports unreadable files.
    ///
    /// # Errors
    /// Fails if the node could not start with them.
    pub(super) fn check_key_pair(&self) -> Result<(), SetupError> {
        let files = [&self.args.tls_cert, &self.args.tls_key].map(|path| std::fs::read(path.as_ref()?).ok());
        let [Some(chain), Some(key)] = files else { return Ok(()) };

        explain_pair(["--tls-cert", "--tls-key"], &chain, &key).map(SetupError::KeyPair).map_or(Ok(()), Err)
    }

    /// The address at which the other nodes reach this one. By default, it is the one from which this machine would
    /// send to `member`, or else to the networks outside.
    ///
    /// # Errors
    /// Fails if the address cannot be determined, or if others could not use it.
    pub(super) fn peer_address(&self, member: Option<SocketAddr>) -> Result<String, CommandError> {
        match &self.args.peer_address {
            Some(address) if is_unspecified(address) => Err(SetupError::UnspecifiedAddress(address.clone()).into()),
            Some(address) => Ok(address.clone()),
            None => {
                let source = member.map_or_else(outside_address, source_address).ok_or(SetupError::NoAddress)?;
                Ok(SocketAddr::new(source, PEER_PORT).to_string())
            }
        }
    }

    /// Names and addresses for the certificate with which this node serves clients; none if the CA of the cluster does
    /// not issue it.
    pub(super) fn server_names(&self, peer_address: &str) -> Vec<String> {
        if !self.args.https {
            return Vec::new();
        }
        server_names(&self.args.https_names, peer_address, self.args.public.ip())
    }

    /// Begins to write the files. From now on, only a repetition of the command can use the folder.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub(super) fn begin(&self, task: SetupTask) -> Result<(), CommandError> {
        Ok(self.folder.begin(&self.config, task)?)
    }

    /// Folder in which a restoration prepares the data of the node.
    pub(super) fn restoring(&self) -> PathBuf {
        restoring(self.folder.path())
    }

    /// Moves restored data to their places. They still count as incomplete.
    ///
    /// # Errors
    /// Fails if a folder cannot be moved.
    pub(super) fn adopt_restored(&self) -> Result<(), CommandError> {
        let data_dir = self.folder.path();
        let adopt = || {
            for name in RESTORED {
                std::fs::rename(restoring(data_dir).join(name), data_dir.join(name))?;
            }
            give_folders(data_dir)?;
            File::open(data_dir)?.sync_all()
        };
        Ok(adopt().map_err(SetupError::file(data_dir))?)
    }

    /// Ends a restoration: the data are complete, or given up.
    ///
    /// # Errors
    /// Fails if a file cannot be removed.
    pub(super) fn end_restoration(&self, is_complete: bool) -> Result<(), CommandError> {
        let data_dir = self.folder.path();
        Ok(remove_remains(data_dir, is_complete).map_err(SetupError::file(data_dir))?)
    }

    /// Writes the configuration and the identity. Keys and certificates have to be there already.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or the configuration is not valid, for example because of the certificate for
    /// clients.
    pub(super) fn finish(&self, member: &Membership<'_>) -> Result<NodeConfig, CommandError> {
        let data_dir = self.folder.path();
        let text = self.config_text(member);
        if let Some(folder) = self.config.parent() {
            std::fs::create_dir_all(folder).map_err(SetupError::file(folder))?;
        }
        portolan_durable::replace(&self.config, text.as_bytes(), 0o644).map_err(SetupError::file(&self.config))?;
        let config = NodeConfig::parse(&text, [])
            .map_err(|problems| CommandError::Config { path: self.config.clone(), problems })?;
        self.folder.finish(member.cluster_id, member.id)?;
        give_to_folder_owner(data_dir).map_err(SetupError::file(data_dir))?;
        Ok(config)
    }

    fn config_text(&self, member: &Membership<'_>) -> String {
        let trust = self.trust.paths();
        let renewed = self.args.https.then_some((trust.server_certificate.as_path(), trust.server_key.as_path()));
        let text = ConfigText {
            name: &self.name,
            region: member.region,
            zone: self.args.zone.as_deref(),
            role: member.role,
            data_dir: self.folder.path(),
            trust,
            peer_address: member.peer_address,
            peer_listen: listen_address(member.peer_address),
            public: self.args.public,
            ops: self.args.ops,
            trusted_proxies: &self.args.trusted_proxies,
            enforces_roles: self.args.enforces_roles(),
            tls: renewed.or_else(|| self.args.tls_cert.as_deref().zip(self.args.tls_key.as_deref())),
        };
        text.render() + &encryption_table(&self.args.master_key.source())
    }

    /// Whether systemd can run the node.
    pub(super) fn has_service(&self) -> bool {
        !self.args.no_service && self.config == Path::new(DEFAULT_CONFIG) && start::has_unit()
    }

    /// The command that starts the node.
    fn start_command(&self) -> String {
        if self.has_service() {
            START_SERVICE.to_owned()
        } else {
            format!("portolan serve --config {}", self.config.display())
        }
    }

    /// Releases the data folder, and lets systemd start the node if it can.
    fn release(self) -> FirstStart {
        let (has_service, command) = (self.has_service(), self.start_command());
        drop(self);
        if has_service { FirstStart::by_service(&command) } else { FirstStart::Manual(command) }
    }

    /// Starts the node if systemd can run it. Returns the files that were written, and the next steps.
    pub(super) fn start(self) -> String {
        let config = self.config.display().to_string();
        let data_dir = self.folder.path().display().to_string();
        let scheme = if self.args.https || self.args.tls_cert.is_some() { "https" } else { "http" };
        let public = self.args.public;
        let access = if public.ip().is_loopback() {
            "for this machine only; [public] and [auth] in the configuration open it to others"
        } else if self.args.enforces_roles() || self.is_cluster_closed {
            "where each client needs a role"
        } else {
            "where every client may push, pull and delete, unless the cluster is closed (`portolan access enforce`)"
        };
        let clients = if self.args.https {
            let ca = self.trust.paths().roots.display().to_string();
            format!(
                "\n\nlet clients trust the registry:\n  portolan client-config all --name {}:{} --ca {ca}\n\
                 docker also needs the CA in the system store: add --system-trust, or serve a certificate that the \
                 machines trust already (public.tls_cert)",
                self.args.https_names.first().map_or("HOST", String::as_str),
                public.port()
            )
        } else if scheme == "http" && !public.ip().is_loopback() {
            "\n\nwithout --https, passwords are readable on the network".to_owned()
        } else {
            String::new()
        };
        let commands = if self.config == Path::new(DEFAULT_CONFIG) {
            String::new()
        } else {
            format!(
                "\n\nlet the commands on this machine find the node:\n  export PORTOLAN_CONFIG={}",
                shell_word(&config)
            )
        };
        format!(
            "configuration: {config}\n\
             data folder:   {data_dir}\n\
             registry:      {scheme}://{public}, {access}\n\n\
             {}{commands}{clients}",
            self.release().describe()
        )
    }

    /// Like [`Self::start`], for scripts. The fields have the same names as in the output of `portolan dev --json`.
    pub(super) fn start_for_script(self, member: &Membership<'_>) -> Value {
        let mut summary = self.summary(member);
        summary["started"] = (self.release() == FirstStart::Service).into();
        summary
    }

    fn summary(&self, member: &Membership<'_>) -> Value {
        json!({
            "cluster_id": member.cluster_id,
            "id": member.id.0,
            "name": self.name,
            "region": member.region,
            "registry": self.args.public.to_string(),
            "ops": self.args.ops.to_string(),
            "peer": member.peer_address,
            "data": self.folder.path().display().to_string(),
            "config": self.config.display().to_string(),
            "start": self.start_command(),
        })
    }
}

/// Waits until systemd has started the node, if it does. The output is complete by then, because the user may end the
/// wait.
///
/// # Errors
/// Fails if the node cannot start, or standard output is closed.
pub(super) fn wait_for_service(has_service: bool, json: bool) -> Result<(), CommandError> {
    if !has_service {
        return Ok(());
    }
    start::run(AWAIT_SERVICE).map_err(|reason| SetupError::NotStarted(start::with_last_log_lines(reason)))?;
    if json { Ok(()) } else { Ok(print_line("\nthe node has started; `systemctl status portolan` shows its state")?) }
}

/// The address on which a node listens for others that reach it at `peer_address`.
pub(super) fn listen_address(peer_address: &str) -> SocketAddr {
    let port = peer_address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(PEER_PORT);
    match peer_address.parse::<SocketAddr>() {
        Ok(address) if address.ip().is_loopback() => address,
        Ok(SocketAddr::V6(_)) => SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port),
        Ok(SocketAddr::V4(_)) | Err(_) => SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port),
    }
}

/// The first part of the host name, in the form of a node name.
fn default_name() -> Result<String, SetupError> {
    let host = host_name();
    let name = node_name(&host);
    if is_name(&name) { Ok(name) } else { Err(SetupError::HostName(host)) }
}

/// Does for restored data what [`give_to_folder_owner`] does for single files.
fn give_folders(data_dir: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = std::fs::metadata(data_dir)?;
    let mut pending: Vec<PathBuf> = RESTORED.map(|name| data_dir.join(name)).into();
    while let Some(path) = pending.pop() {
        lchown(&path, Some(owner.uid()), Some(owner.gid()))?;
        if path.is_dir() && !path.is_symlink() {
            for entry in std::fs::read_dir(path)? {
                pending.push(entry?.path());
            }
        }
    }
    Ok(())
}

/// Gives the new files to the owner of the data folder, because the command may run as root, and the node as another
/// user. systemd gives a new `StateDirectory` to the user of the service itself.
fn give_to_folder_owner(data_dir: &Path) -> io::Result<()> {
    if !rustix::process::geteuid().is_root() {
        return Ok(());
    }
    let owner = std::fs::metadata(data_dir)?;
    let trust = data_dir.join("trust");
    let certificates = std::fs::read_dir(&trust)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let own = ["lock", "setup.json", IDENTITY].map(|name| data_dir.join(name));
    for path in own.into_iter().chain([trust]).chain(certificates) {
        // The owner of the folder could have replaced a file by a link to one that belongs to root.
        lchown(path, Some(owner.uid()), Some(owner.gid()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
