//! `portolan health`.

use super::terminal::print_line;
use crate::cli::HealthArgs;
use crate::node_connection::NodeConnection;
use crate::request::NodeRequest;
use portolan_config::own_address::plain_server;
use portolan_config::own_node::local_address;
use portolan_process::config_file;
use portolan_process::error::CommandError;

/// Asks the ops port of the node on this machine whether the node is ready.
///
/// # Errors
/// Fails if the node is not ready or does not answer, or if its configuration cannot be read.
pub async fn run(args: &HealthArgs) -> Result<(), CommandError> {
    let address = local_address(config_file::ops_address(&args.config)?);
    let connection = NodeConnection::open(&plain_server(address), None)?;
    let target = if args.write { "/readyz/write" } else { "/readyz" };
    let response = connection.send(&NodeRequest::get(target)).await?;
    if response.status == 200 {
        return Ok(print_line(response.body.trim_end())?);
    }
    Err(connection.response_error(&response).into())
}
