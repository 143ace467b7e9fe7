//! Warnings about the clients that a replacement of the CA cuts off, with the file that they need.

use portolan_consensus::ConsensusStatus;
use portolan_meta::row::AuthorityRow;
use portolan_trust::{KeyFingerprint, TrustLoss, certified_keys, is_generated, loss_by_import, loss_by_successor};
use portolan_units::time::date;
use std::time::{SystemTime, UNIX_EPOCH};

const NEW_FILE: &str = "they need the new trust/ca.pem from the data folder of a node";
const RENEWAL: &str = "A new intermediate CA in --ca-cert and --ca-key keeps them working";

/// The warning if a company renews its intermediate CA with another key.
pub(super) const OF_INTERMEDIATE: &str = "clients and load balancers that trust the previous intermediate CA instead \
                                          of your root refuse the new certificates; give them the root";

/// The refusal of a CA for which [`has_replaced`] is true.
pub(super) const REPLACED_KEY: &str = "the cluster has replaced this key before, possibly after a theft; issue the CA \
                                       with a new key, or add --yes if this one is still secret";

/// Whether `current` is a generated successor of a CA with the key of `other`. That is the only trace of a theft before
/// level 5.
pub(super) fn has_replaced(current: &AuthorityRow, other: &AuthorityRow) -> bool {
    is_generated(&current.certificate)
        && current.key != other.key
        && certified_keys(current.chain.as_bytes()).contains(&KeyFingerprint(other.key))
}

/// The warning if the stolen CA belongs to an operator. Its key is then valid outside the cluster too.
pub(super) fn of_stolen_authority(stolen: &AuthorityRow) -> Option<String> {
    let warning = "the node has the key of your CA: revoke its certificate, and give `portolan cluster trust rotate` a \
                   CA with a new key";
    (!is_generated(&stolen.certificate)).then(|| warning.to_owned())
}

/// The clients that a generated successor of `current` cuts off.
pub(super) fn cut_off_by_successor(
    current: &AuthorityRow,
    status: &ConsensusStatus,
    now: SystemTime,
) -> Option<String> {
    let reports: Vec<_> = status.nodes.values().filter(|node| node.answers).map(|node| node.trust.as_ref()).collect();
    let key = KeyFingerprint(current.key);
    if !reports.is_empty() && reports.iter().all(|trust| trust.is_some_and(|trust| !trust.signers.contains(&key))) {
        return Some(format!(
            "no node has the key of the current CA to sign the new one, so all its clients refuse the new \
             certificates; {NEW_FILE}"
        ));
    }

    loss_by_successor(&current.chain, now).map(describe)
}

/// The clients that a change to the operator's CA `next` cuts off.
pub(super) fn cut_off_by_import(current: &AuthorityRow, next: &AuthorityRow) -> Option<String> {
    loss_by_import(&current.chain, &next.chain).map(describe)
}

fn describe(loss: TrustLoss) -> String {
    match loss {
        TrustLoss::PathLength { authority } => format!(
            "the path length of {authority:?} permits no further CA, so the clients of your root refuse the new \
             certificates immediately; {NEW_FILE}. {RENEWAL}"
        ),
        TrustLoss::IntermediateExpires { root, at } => {
            let day = date(at.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed());
            format!(
                "clients that trust {root:?} refuse the new certificates from {day}, when your intermediate CA \
                 expires; {NEW_FILE}. {RENEWAL}"
            )
        }
        TrustLoss::ChainFull { oldest } => {
            format!("clients that still trust the earlier CA {oldest:?} refuse the new certificates; {NEW_FILE}")
        }
        TrustLoss::OtherRoot { root } => format!(
            "the given certificates do not lead to {root:?}, so its clients refuse the new certificates; they need \
             the root of the new CA. If it has the same root, append the CAs above it to the file in --ca-cert"
        ),
    }
}
