//! Arguments of `portolan login` and `portolan logout`, and the help of `portolan console`.

use super::arguments::QueryArgs;
use super::principals::principal;
use crate::known_servers::default_server;
use clap::Args;
use std::path::PathBuf;

/// What `portolan console` does on the machine of the node.
pub(super) const CONSOLE_HELP: &str = "\
The link needs the admin token of the node at --server: the file admin.token in its data folder. It works once, within
ten minutes, and in any browser that reaches the node. Without the token, the command prints only the address.";

/// Arguments of `portolan login`.
#[derive(Debug, Args)]
#[command(mut_arg("user", |user| user.short('u').alias("username")), after_help = "\
By default, the command prints a URL at which you sign in with a browser, on any device. To sign in with a password or
a secret instead, give --user, which has no default in this command.
The command stores the login where docker stores logins, so docker is signed in, too.
On a machine without a node, later commands default to this server and this --ca, until `portolan logout`.")]
pub struct BrowserLoginArgs {
    /// Address of the registry, as for `docker login` [default: the value of --server]
    #[arg(value_name = "HOST[:PORT]")]
    pub(crate) registry: Option<String>,
    /// Identity provider at which you sign in with a browser [default: the cluster's OpenID Connect provider, if there
    /// is exactly one]
    #[arg(long, value_name = "NAME", value_parser = principal)]
    pub(crate) provider: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan logout`.
#[derive(Debug, Args)]
#[command(after_help = "\
The command revokes the token of the login at the cluster, so that no copy of it works, and removes the login from the
files of docker and podman. If it cannot revoke the token, it still removes the login, and exits with 1.
A secret or a token that you gave to `portolan login` as the password remains valid.")]
pub struct LogoutArgs {
    /// Address of the registry, as for `docker logout` [default: the value of --server]
    #[arg(value_name = "HOST[:PORT]")]
    pub(crate) registry: Option<String>,
    /// Address of any node or load balancer: HOST:PORT or http(s)://HOST:PORT
    #[arg(long, value_name = "ADDRESS", env = "PORTOLAN_SERVER", default_value = default_server())]
    pub(crate) server: String,
    /// CA certificates (PEM) that verify an https:// server [default: the CA of the node on this machine, or the --ca
    /// that you gave to `portolan login`, else the system store]
    #[arg(long, value_name = "FILE", env = "PORTOLAN_CA")]
    pub(crate) ca: Option<PathBuf>,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
