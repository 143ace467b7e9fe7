//! Arguments of `portolan login`, and the help of `portolan console`.

use super::arguments::QueryArgs;
use super::principals::principal;
use clap::Args;

/// What `portolan console` does on the machine of the node.
pub(super) const CONSOLE_HELP: &str = "\
The link needs the admin token of the node at --server: the file admin.token in its data folder. It works once, within
ten minutes, and in any browser that reaches the node. Without the token, the command prints only the address.";

/// Arguments of `portolan login`.
#[derive(Debug, Args)]
#[command(mut_arg("user", |user| user.short('u').alias("username")), after_help = "\
The command shows an address, which you can open on any device. It stores the login where docker does, so docker is
signed in, too. `docker logout` removes it. For a password or a secret, give --user.")]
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
