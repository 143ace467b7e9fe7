//! Metrics of a serving node: buckets of histograms, the identity of the node, and the validity of its certificates.

use metrics::{Unit, describe_gauge, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};
use parking_lot::Mutex;
use portolan_config::config::NodeConfig;
use portolan_config::peer_files::PeerFileSelection;
use portolan_consensus::LocalNode;
use portolan_peer::CertificateDates;
use portolan_process::error::CommandError;
use portolan_trust::CertificateFacts;
use portolan_units::time;
use rustls_pki_types::CertificateDer;
use std::collections::BTreeMap;
use std::path::Path;
use x509_parser::certificate::Validity;
use x509_parser::time::ASN1Time;

/// Buckets for requests and transfers, in seconds: from a local read to a slow link.
const SECONDS: [f64; 16] =
    [0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 120.0];
/// Buckets for disk operations, in seconds: from the sync of a fast disk to the latency of a failing one.
const DISK_SECONDS: [f64; 16] =
    [0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];
/// Buckets for round trips, in seconds: from one machine to the other side of the world.
const ROUND_TRIP_SECONDS: [f64; 14] =
    [0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.15, 0.2, 0.3, 1.0];
/// Buckets for sizes, in bytes: from a response without a body to a large layer.
const BYTES: [f64; 10] = [
    256.0,
    1024.0,
    4096.0,
    16_384.0,
    65_536.0,
    1_048_576.0,
    16_777_216.0,
    134_217_728.0,
    1_073_741_824.0,
    8_589_934_592.0,
];

/// Histograms that use [`DISK_SECONDS`].
const DISK_HISTOGRAMS: [&str; 4] = [
    "portolan_raft_fsync_seconds",
    "portolan_raft_append_seconds",
    "portolan_raft_apply_seconds",
    "registry_storage_action_seconds",
];

/// Installs the global metrics recorder.
///
/// # Errors
/// Fails if a recorder is installed already.
pub(crate) fn install() -> Result<PrometheusHandle, CommandError> {
    let exact = |name: &str| Matcher::Full(name.to_owned());
    let mut builder = PrometheusBuilder::new()
        .set_buckets(&SECONDS)
        .and_then(|builder| builder.set_buckets_for_metric(Matcher::Suffix("_bytes".to_owned()), &BYTES))
        .and_then(|builder| {
            builder.set_buckets_for_metric(exact("portolan_peer_round_trip_seconds"), &ROUND_TRIP_SECONDS)
        });
    for name in DISK_HISTOGRAMS {
        builder = builder.and_then(|builder| builder.set_buckets_for_metric(exact(name), &DISK_SECONDS));
    }
    builder
        .and_then(PrometheusBuilder::install_recorder)
        .map_err(CommandError::start("installing the metrics recorder"))
}

/// Records the gauge `portolan_node_info`. Its labels let dashboards group nodes by region.
pub(crate) fn record_node_info(config: &NodeConfig, local: &LocalNode) {
    describe_gauge!("portolan_node_info", "Always 1; the labels identify this node.");
    let labels = [
        ("node", local.id.to_string()),
        ("name", config.node.name.clone()),
        ("region", config.node.region.clone()),
        ("zone", config.node.zone.clone()),
        ("version", local.version.clone()),
    ];
    gauge!("portolan_node_info", &labels).set(1.0);
}

/// Validity of this node's certificates, by purpose. Global, like the metrics recorder.
static CERTIFICATES: Mutex<BTreeMap<&'static str, CertificateDates>> = Mutex::new(BTreeMap::new());

/// Validity of this node's certificates, for its pings.
pub(crate) fn certificates() -> Vec<CertificateDates> {
    CERTIFICATES.lock().values().cloned().collect()
}

/// Why this node does not use the changed files of a certificate, by purpose.
static REFUSALS: Mutex<BTreeMap<&'static str, String>> = Mutex::new(BTreeMap::new());

pub(crate) fn record_refusal(purpose: &'static str, reason: &str) {
    REFUSALS.lock().insert(purpose, format!("the new {purpose} certificate ({reason})"));
}

pub(crate) fn forget_refusal(purpose: &str) {
    REFUSALS.lock().remove(purpose);
}

/// The certificates that this node refuses, with the reasons, for the status.
pub(crate) fn refused_certificates() -> Option<String> {
    REFUSALS.lock().values().cloned().reduce(|all, next| format!("{all} and {next}"))
}

/// Records the validity of this node's certificates, and warns about expired ones.
pub(crate) fn record_certificates(config: &NodeConfig) {
    describe_gauge!(
        "portolan_certificate_expiry_timestamp_seconds",
        Unit::Seconds,
        "Expiry time of a certificate of this node as a Unix timestamp; of several CAs, the latest."
    );
    let peer = PeerFileSelection::new(config).current();
    let files = [("peer", &peer.cert), ("peer_ca", &peer.ca)];
    let public = config.public.tls.iter().map(|(cert, _)| ("public", cert));
    for (purpose, path) in files.into_iter().chain(public) {
        let Some(validity) = read_validity(purpose, path) else {
            tracing::warn!(path = %path.display(), "cannot read the expiry date of the certificate");
            continue;
        };
        record_validity(purpose, Some(&validity));
        if validity.not_after < ASN1Time::now() {
            let expiry_date = time::date(validity.not_after.timestamp());
            tracing::warn!(path = %path.display(), "the {purpose} certificate expired on {expiry_date}; replace it");
        }
    }
}

/// Records the validity of the certificate for a purpose; `None` if it is unknown.
#[expect(clippy::cast_precision_loss, reason = "a time in seconds is far below 2^53")]
pub(crate) fn record_validity(purpose: &'static str, validity: Option<&Validity>) {
    let ends = validity.map_or(f64::NAN, |validity| validity.not_after.timestamp() as f64);
    gauge!("portolan_certificate_expiry_timestamp_seconds", "certificate" => purpose).set(ends);
    let mut certificates = CERTIFICATES.lock();
    match validity {
        None => certificates.remove(purpose),
        Some(Validity { not_before, not_after }) => {
            let (begins, ends) = (not_before.timestamp(), not_after.timestamp());
            certificates.insert(purpose, CertificateDates { purpose: purpose.to_owned(), begins, ends })
        }
    };
}

fn read_validity(purpose: &str, path: &Path) -> Option<Validity> {
    let chain = portolan_pem::certificates(&std::fs::read(path).ok()?).ok()?;
    validity_of(purpose, &chain)
}

/// Validity of the certificates in a file, which depends on their purpose. One valid CA is enough, so the CA that
/// expires last counts. For the public port, only the server's own certificate counts, because chains may contain
/// expired ones for old clients. The same holds for a peer certificate of the cluster, because peers trust its CA
/// directly. In a chain that was made by hand, every certificate has to be valid.
pub(crate) fn validity_of(purpose: &str, chain: &[CertificateDer<'_>]) -> Option<Validity> {
    let validities = chain.iter().map(|certificate| {
        let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
        Some(parsed.validity().clone())
    });
    let mut validities = validities.collect::<Option<Vec<_>>>()?.into_iter();
    match purpose {
        "peer_ca" => validities.max_by_key(|validity| validity.not_after),
        "public" => validities.next(),
        _ if CertificateFacts::read(chain.first()?).is_ok_and(|facts| facts.node.is_some()) => validities.next(),
        _ => validities.min_by_key(|validity| validity.not_after),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

    use super::read_validity;
    use portolan_trust::{Authority, CertifiedNode, NodeKey};

    fn certificate(expiry_year: i32) -> String {
        let mut params = rcgen::CertificateParams::new(vec!["portolan-peer".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(expiry_year, 1, 1);
        params.self_signed(&rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
    }

    #[test]
    fn the_purpose_selects_the_relevant_certificate_of_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("chain.pem");
        std::fs::write(&path, certificate(2040) + &certificate(2030) + &certificate(2050)).unwrap();
        let expiry_year =
            |purpose| read_validity(purpose, &path).map(|validity| validity.not_after.to_datetime().year());
        assert_eq!(
            [expiry_year("peer"), expiry_year("public"), expiry_year("peer_ca")],
            [Some(2030), Some(2040), Some(2050)]
        );
        std::fs::write(&path, "no certificate").unwrap();
        assert!(read_validity("peer", &path).is_none());
        assert!(read_validity("peer", &folder.path().join("absent")).is_none());
    }

    #[test]
    fn an_expired_earlier_ca_in_the_chain_of_a_node_raises_no_alarm() {
        let now = rcgen::date_time_ymd(2040, 1, 1).into();
        let node = CertifiedNode { cluster_id: "c".to_owned(), node: 1 };
        let key = NodeKey::generate().unwrap().public_key();
        let chain = Authority::create("c", now).unwrap().certify(&key, &node, now).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), chain + &certificate(2030)).unwrap();

        assert_eq!(read_validity("peer", file.path()).unwrap().not_after.to_datetime().year(), 2040);
    }
}
