//! Decides from the answers of the members whether the cluster follows its settings of encryption at rest.

use super::exchange::CheckedKeys;
use super::report::{BucketConversionReport, EncryptedPlace, EncryptionReport, NodeKeysReport};
use portolan_meta::keyring::KeyringRow;
use portolan_units::time::rfc3339;

/// Says so if a node with these master keys lacks that of the cluster.
pub(super) fn missing_master(row: &KeyringRow, loaded: &[String]) -> Option<String> {
    let wanted = row.master_key()?.to_owned();
    (!loaded.contains(&wanted)).then(|| format!("the master key {wanted} is not in the key source of the node"))
}

pub(super) fn node_report(row: &KeyringRow, node: String, answer: Option<CheckedKeys>) -> NodeKeysReport {
    let settings = row.encryption.as_ref();
    let erasing = row.plain_until > answer.as_ref().map(|answer| answer.erased_until);
    let Some(answer) = answer else {
        return NodeKeysReport { node, erasing, converting: settings.is_some(), ..NodeKeysReport::default() };
    };
    let is_counted = settings.is_none_or(|settings| settings.revision == answer.revision);
    let pending_bytes = is_counted.then_some(answer.pending_bytes);
    let error = missing_master(row, &answer.master_keys).or(answer.error);
    let is_converted = pending_bytes == Some(0) && error.is_none() && !answer.updates_bucket;
    NodeKeysReport {
        node,
        missing_keys: Some(answer.missing.into_iter().map(|id| id.0).collect()),
        erasing,
        converting: settings.is_some_and(|row| !is_converted || answer.protected_by.as_ref() != Some(&row.master_key)),
        master_key: answer.protected_by,
        loaded_master_keys: answer.master_keys,
        updating_bucket: answer.updates_bucket,
        pending_bytes,
        error,
    }
}

/// Reports all but the credentials. `buckets`: the pending bytes of each region.
pub(super) fn summarize(row: &KeyringRow, nodes: Vec<NodeKeysReport>, buckets: Vec<(String, u64)>) -> EncryptionReport {
    let settings = row.encryption.as_ref();
    let buckets = buckets.into_iter().map(|(region, pending_bytes)| BucketConversionReport {
        region,
        pending_bytes,
        error: None,
    });
    let buckets: Vec<_> = buckets.filter(|bucket| bucket.pending_bytes > 0).collect();
    let awaits_key = settings.is_some_and(|settings| row.keys.len() <= settings.retired_keys);
    let converting = awaits_key || !buckets.is_empty() || nodes.iter().any(|node| node.converting);
    let sizes = nodes.iter().filter_map(|node| node.pending_bytes).chain(buckets.iter().map(|one| one.pending_bytes));
    let is_encrypted = |place: &EncryptedPlace| settings.is_some_and(|row| row.scopes.contains(&place.scope()));
    EncryptionReport {
        active_key: row.active().map(|id| id.0.clone()),
        active_since: row.keys.last().map(|(_, at_ms)| rfc3339(*at_ms)),
        master_key: row.master_key().map(str::to_owned),
        scopes: EncryptedPlace::ALL.into_iter().filter(is_encrypted).map(Into::into).collect(),
        revision: settings.map_or(0, |settings| settings.revision),
        converting,
        // Scripts wait for 0.
        pending_bytes: sizes.sum::<u64>().max(converting.into()),
        buckets,
        nodes,
        ..EncryptionReport::default()
    }
}

#[cfg(test)]
mod tests {
    use super::{CheckedKeys, KeyringRow, node_report, summarize};
    use portolan_meta::keyring::{DataKeyId, EncryptionRow};

    fn done() -> CheckedKeys {
        CheckedKeys {
            missing: Vec::new(),
            erased_until: 0,
            master_keys: vec!["new".to_owned(), "old".to_owned()],
            protected_by: Some("new".to_owned()),
            revision: 7,
            pending_bytes: 0,
            error: None,
            updates_bucket: false,
        }
    }

    #[test]
    fn pending_bytes_are_zero_only_when_everything_is_known_to_be_converted() {
        let old = || "old".to_owned();
        let cases = [
            ("done", 2, Some(done()), 0, 0),
            ("the new key is not active", 1, Some(done()), 0, 1),
            ("no answer", 2, None, 0, 1),
            ("an older count", 2, Some(CheckedKeys { revision: 6, ..done() }), 0, 1),
            ("the reporting node lags", 2, Some(CheckedKeys { revision: 8, ..done() }), 0, 1),
            ("a plain keyring", 2, Some(CheckedKeys { protected_by: None, ..done() }), 0, 1),
            ("the previous master key", 2, Some(CheckedKeys { protected_by: Some(old()), ..done() }), 0, 1),
            ("no master key", 2, Some(CheckedKeys { master_keys: vec![old()], ..done() }), 0, 1),
            ("a failure", 2, Some(CheckedKeys { error: Some("no space".to_owned()), ..done() }), 0, 1),
            ("the keys in a bucket", 2, Some(CheckedKeys { updates_bucket: true, ..done() }), 0, 1),
            ("files", 2, Some(CheckedKeys { pending_bytes: 30, ..done() }), 0, 30),
            ("objects", 2, Some(done()), 12, 12),
        ];
        for (case, keys, answer, in_bucket, expected) in cases {
            let settings =
                EncryptionRow { master_key: "new".to_owned(), retired_keys: 1, revision: 7, ..Default::default() };
            let keys = vec![(DataKeyId(String::new()), 0); keys];
            let row = KeyringRow { keys, encryption: Some(settings), ..Default::default() };
            let nodes = [Some(done()), answer].map(|answer| node_report(&row, String::new(), answer));
            let report = summarize(&row, nodes.into(), vec![("eu".to_owned(), in_bucket)]);
            assert_eq!((report.pending_bytes, report.converting), (expected, expected > 0), "{case}");
        }
    }
}
