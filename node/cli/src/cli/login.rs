//! Arguments of `portolan login` and `portolan logout`, and the help of `portolan console`.

use super::arguments::QueryArgs;
use super::principals::principal;
use crate::known_servers::default_server;
use clap::Args;

/// What `portolan console` does on the machine of the node.
pub(super) const CONSOLE_HELP: &str = "\
The link needs the admin token of the node at --server: the file admin.token in its data folder. It works once, within
ten minutes, and in any browser that reaches the node. Without the token, the command prints only the address.";

/// Arguments of `portolan login`.
#[derive(Debug, Args)]
#[command(mut_arg("user", |user| user.short('u').alias("username")), after_help = "\
The command shows an address, which you can open on any device. It stores the login where docker does, so docker is
signed in, too. For a password or a secret, give --user. On a machine without a node, later commands use this server
and its --ca, until `portolan logout`.")]
pub struct BrowserLoginArgs {
    /// Address of the registry, as for `docker login` [default: --server]
    #[arg(value_name = "HOST[:PORT]")]
    pub(crate) registry: Option<String>,
    /// Identity provider [default: the only one of the cluster]
    #[arg(long, value_name = "NAME", value_parser = principal)]
    pub(crate) provider: Option<String>,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}

/// Arguments of `portolan logout`.
#[derive(Debug, Args)]
#[command(after_help = "\
The command removes the login from the files of docker and podman. A copy of it elsewhere stays valid until it expires.")]
pub struct LogoutArgs {
    /// Address of the registry, as for `docker logout` [default: --server]
    #[arg(value_name = "HOST[:PORT]")]
    pub(crate) registry: Option<String>,
    /// Address of any node or load balancer: HOST:PORT or http(s)://HOST:PORT
    #[arg(long, value_name = "ADDRESS", env = "PORTOLAN_SERVER", default_value = default_server())]
    pub(crate) server: String,
    /// Print the result as JSON
    #[arg(long)]
    pub(crate) json: bool,
}
