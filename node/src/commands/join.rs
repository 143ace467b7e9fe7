//! `portolan cluster join`.

use super::new_node::{Membership, NewNode, listen_address, wait_for_service};
use portolan_cli::cli::JoinArgs;
use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_meta::level::NEWEST;
use portolan_peer::tls::answer_probes;
use portolan_peer::{JoinAccepted, JoinCall};
use portolan_process::error::{CommandError, SetupError};
use portolan_process::sabotage::version;
use portolan_server::enrollment::join;
use portolan_trust::{JoinToken, NodeKey};
use portolan_units::rounded;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// Time for which the command asks busy members again.
const BUSY_LIMIT: Duration = Duration::from_secs(5 * 60);
/// Pause before that, in seconds. It is random, so that nodes that found no place at the same moment do not return
/// together.
const BUSY_PAUSE: Range<f64> = 0.5..2.0;
/// Interval between two lines of output meanwhile.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Asks the cluster to admit this machine as a node, writes the files of the node, and starts it if systemd can run it.
///
/// # Errors
/// Fails if the token is invalid, the cluster does not admit the node, the data folder or the configuration is in use,
/// or a file cannot be written.
pub(crate) async fn run(args: &JoinArgs) -> Result<(), CommandError> {
    let token: JoinToken = args.token.concat().parse().map_err(SetupError::Token)?;
    let region = args.region.clone().or_else(|| token.region.clone()).ok_or(SetupError::NoRegion)?;
    let source = args.node.master_key.source();
    let master_keys = source.read()?.fingerprints();
    let node = NewNode::prepare(&args.node, false)?;
    let peer_address = node.peer_address(resolve(&token.seeds).await)?;
    node.check_ports(&peer_address)?;
    node.check_client_certificate(&region, &peer_address)?;
    let key = join::load_or_create_key(&node.trust).map_err(SetupError::Trust)?;
    let server_names = node.server_names(&peer_address);
    let call = JoinCall {
        token: token.id,
        secret: token.secret.clone(),
        name: node.name.clone(),
        region: region.clone(),
        zone: args.node.zone.clone().unwrap_or_default(),
        role: None,
        address: peer_address.clone(),
        version: version().to_owned(),
        newest_level: NEWEST,
        master_keys,
        server: join::request_server_certificate(&node.trust, server_names).map_err(SetupError::Trust)?,
    };
    let accepted = ask_while_reachable(&token, &key, &call).await.map_err(|error| match error {
        CommandError::Setup(SetupError::NeedsMasterKey(needed)) => source.mismatch(&call.master_keys, &needed).into(),
        other => other,
    })?;

    node.begin(join::setup_task(&accepted))?;
    join::save_certificates(&node.trust, &accepted).map_err(SetupError::Trust)?;
    let (cluster_id, id, role) = (accepted.cluster_id.as_str(), accepted.node, accepted.role);
    let member = Membership { cluster_id, id, region: &region, role, peer_address: &peer_address };
    node.finish(&member)?;
    let has_service = node.has_service();
    if args.node.json {
        print_line(&node.start_for_script(&member).to_string())?;
        return wait_for_service(has_service, true);
    }
    let name = paint(&node.name, Colour::Strong);
    print_line(&format!(
        "{name} in {region} is node {id} of cluster {cluster_id}, which reaches it at {peer_address}\n\
         the cluster removes the node again if it does not start within 24 hours\n\n{}",
        node.start()
    ))?;
    wait_for_service(has_service, false)
}

/// The address of the first member whose host name can be resolved.
async fn resolve(seeds: &[String]) -> Option<SocketAddr> {
    for seed in seeds {
        if let Some(address) = tokio::net::lookup_host(seed).await.ok().and_then(|mut addresses| addresses.next()) {
            return Some(address);
        }
    }
    None
}

/// Asks the members to admit this node. Meanwhile it answers on its peer port, because they check its address.
async fn ask_while_reachable(token: &JoinToken, key: &NodeKey, call: &JoinCall) -> Result<JoinAccepted, CommandError> {
    let address = listen_address(&call.address);
    let listener = TcpListener::bind(address).await.map_err(|source| SetupError::Listen { address, source })?;
    let probes = answer_probes(listener, key).map_err(SetupError::Tls)?;
    tokio::select! {
        never = probes => match never {},
        accepted = join::ask_until_free(BUSY_LIMIT, async || join::ask(token, key, call).await, busy_pauses()) => {
            Ok(accepted?)
        }
    }
}

/// Returns the pauses before busy members are asked again, and says now and then that the command waits.
fn busy_pauses() -> impl FnMut(Duration) -> Duration {
    let mut reported: Option<Instant> = None;
    move |time_left| {
        if reported.is_none_or(|at| at.elapsed() >= REPORT_INTERVAL) {
            reported = Some(Instant::now());
            eprintln!(
                "portolan: the cluster is busy, perhaps with other new nodes; trying again for up to {}",
                rounded::duration(time_left)
            );
        }
        Duration::from_secs_f64(rand::random_range(BUSY_PAUSE))
    }
}
