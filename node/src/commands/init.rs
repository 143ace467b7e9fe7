//! `portolan cluster init`, and what each way to found a cluster does.

use super::new_node::{Membership, NewNode, wait_for_service};
use portolan_cli::cli::InitArgs;
use portolan_cli::commands::terminal::{Colour, paint, print_line};
use portolan_cli::commands::token::join_command;
use portolan_meta::row::{AuthorityRow, NodeRole};
use portolan_process::error::{CommandError, SetupError};
use portolan_process::setup::{ExpectedToken, FoundingSafeguards, SetupTask};
use portolan_server::enrollment::create::{FIRST, save_certificates, save_server_certificate};
use portolan_server::enrollment::options::join_options;
use portolan_trust::{Authority, JoinToken, NodeKey, TokenId, TokenSecret};
use serde_json::{Value, json};
use std::path::Path;
use std::time::SystemTime;

/// Lifetime of the tokens for the expected nodes, in milliseconds: a day, because their machines may not exist yet.
const TOKEN_TTL_MS: u64 = 86_400_000;

/// Creates a cluster with this machine as its first node, starts the node if systemd can run it, and prints how others
/// join.
///
/// # Errors
/// Fails if the data folder or the configuration is in use, or a file cannot be written.
pub(crate) fn run(args: &InitArgs) -> Result<(), CommandError> {
    found(args, None)
}

/// What `portolan cluster create` adds to the cluster and to the output.
pub(super) struct FoundingChoices {
    pub(super) safeguards: FoundingSafeguards,
    pub(super) text: String,
    pub(super) fields: Vec<(&'static str, Value)>,
}

pub(super) fn found(args: &InitArgs, choices: Option<FoundingChoices>) -> Result<(), CommandError> {
    // Otherwise only the start of the node would fail.
    args.node.master_key.source().read()?;
    let node = NewNode::prepare(&args.node, true)?;
    let id = ulid::Ulid::generate().to_string();
    let peer_address = node.peer_address(None)?;
    let authority = create_authority(args, &id, &node.server_names(&peer_address))?;
    node.check_ports(&peer_address)?;

    let safeguards = choices.as_ref().map(|choices| choices.safeguards.clone());
    let cluster = NewCluster::create(&node, id, (&args.region, &args.expect), &authority, safeguards, || Ok(()))?;
    let has_service = node.has_service();
    if args.node.json {
        let mut summary = cluster.start_for_script(node);
        for (name, value) in choices.into_iter().flat_map(|choices| choices.fields) {
            summary[name] = value;
        }
        print_line(&summary.to_string())?;
        return wait_for_service(has_service, true);
    }

    let name = paint(&node.name, Colour::Strong);
    let headline = format!("created cluster {} with the node {name} in {}", cluster.id, args.region);
    let chosen = choices.map(|choices| choices.text).unwrap_or_default();
    print_line(&format!("{headline}\n{}{chosen}", cluster.start(node)))?;
    wait_for_service(has_service, false)
}

/// A new cluster, whose first node can start.
pub(super) struct NewCluster<'a> {
    pub(super) id: String,
    region: &'a str,
    peer_address: String,
    tokens: Vec<JoinToken>,
    join_options: String,
}

impl<'a> NewCluster<'a> {
    /// Writes the files of the first node. `region` is its region, and `expect` are those of the nodes that join next.
    /// `place_data` may add data to the folder.
    ///
    /// # Errors
    /// Fails if a file cannot be written, or the address of the node is unknown.
    pub(super) fn create(
        node: &NewNode<'_>,
        id: String,
        (region, expect): (&'a str, &[String]),
        authority: &Authority,
        safeguards: Option<FoundingSafeguards>,
        place_data: impl FnOnce() -> Result<(), CommandError>,
    ) -> Result<Self, CommandError> {
        node.check_key_pair()?;
        let peer_address = node.peer_address(None)?;
        let key = NodeKey::generate().map_err(SetupError::Trust)?;
        let tokens: Vec<JoinToken> = expect.iter().map(|region| token_for(region, authority, &peer_address)).collect();
        let expected = tokens.iter().map(expected_token).collect();
        let (ca, certificate, chain) = (authority.fingerprint().0, authority.certificate(), authority.chain());
        let row = AuthorityRow { key: ca, certificate: certificate.to_owned(), chain: chain.to_owned() };
        node.begin(SetupTask::Found { authority: row, tokens: expected, safeguards })?;
        place_data()?;
        save_certificates(&node.trust, authority, &key, &id).map_err(SetupError::Trust)?;
        save_server_certificate(&node.trust, authority, &node.server_names(&peer_address))
            .map_err(SetupError::Trust)?;
        let cluster = Self { id, region, peer_address, tokens, join_options: String::new() };
        let config = node.finish(&cluster.first_member())?;
        Ok(Self { join_options: join_options(&config), ..cluster })
    }

    fn first_member(&self) -> Membership<'_> {
        let Self { id, region, peer_address, .. } = self;
        Membership { cluster_id: id, id: FIRST, region, role: NodeRole::Full, peer_address }
    }

    /// Starts the first node if systemd can run it. Returns the files that were written, and the next steps.
    pub(super) fn start(&self, node: NewNode<'_>) -> String {
        // The join tokens contain the address.
        let change = if node.has_service() {
            "set peer.advertise in the configuration, restart the node and create new join tokens"
        } else {
            "run the command again with --peer-address"
        };
        let mut text =
            format!("other nodes reach it at {}; to change that, {change}\n\n{}", self.peer_address, node.start());
        for token in &self.tokens {
            let region = token.region.as_deref().unwrap_or_default();
            text.push_str(&format!(
                "\n\nthen, within 24 hours, run this on a machine in {region}:\n  {}",
                join_command(token, &self.join_options)
            ));
        }
        text
    }

    /// Like [`Self::start`], for scripts.
    pub(super) fn start_for_script(&self, node: NewNode<'_>) -> Value {
        let mut summary = node.start_for_script(&self.first_member());
        summary["tokens"] = self.tokens.iter().map(|token| describe_token(token, &self.join_options)).collect();
        summary
    }
}

/// Creates the CA of the cluster, or reads that of the operator.
fn create_authority(args: &InitArgs, cluster_id: &str, server_names: &[String]) -> Result<Authority, CommandError> {
    let Some((certificate, key)) = args.ca_cert.as_ref().zip(args.ca_key.as_ref()) else {
        return Ok(Authority::create(cluster_id, SystemTime::now()).map_err(SetupError::Trust)?);
    };
    let read = |path: &Path| std::fs::read_to_string(path).map_err(CommandError::file(path));
    let authority = Authority::of_operator(&read(certificate)?, &read(key)?)
        .and_then(|authority| authority.check_issuance(server_names, SystemTime::now()).map(|()| authority));
    Ok(authority.map_err(|source| SetupError::OperatorAuthority {
        certificate: certificate.clone(),
        key: key.clone(),
        source,
    })?)
}

fn token_for(region: &str, authority: &Authority, peer_address: &str) -> JoinToken {
    JoinToken {
        authority: authority.fingerprint(),
        id: TokenId::generate(),
        secret: TokenSecret::generate(),
        seeds: vec![peer_address.to_owned()],
        region: Some(region.to_owned()),
    }
}

/// A token for scripts, as `portolan cluster token --json` prints it.
fn describe_token(token: &JoinToken, options: &str) -> Value {
    json!({ "region": token.region, "token": token.to_string(), "join": join_command(token, options) })
}

/// What the first start commits. The secret is only in the output of the command.
fn expected_token(token: &JoinToken) -> ExpectedToken {
    ExpectedToken {
        id: token.id.to_string(),
        secret_hash: token.secret.hash(),
        region: token.region.clone(),
        uses: 1,
        ttl_ms: TOKEN_TTL_MS,
    }
}
