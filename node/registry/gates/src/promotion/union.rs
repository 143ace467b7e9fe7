//! Joins two manifests that list signatures, attestations or referrers of the same image.

use bytes::Bytes;
use portolan_oci::Descriptor;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::{BTreeMap, BTreeSet};

/// The manifest that lists the entries of both.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinedManifest {
    First,
    Second,
    Both(Bytes),
}

/// Returns `None` unless both have layers, or both are indexes. A new manifest has the other fields of the first.
pub(super) fn join(first: &[u8], second: &[u8]) -> Option<JoinedManifest> {
    if first == second {
        return Some(JoinedManifest::First);
    }
    let fields = |bytes| serde_json::from_slice::<BTreeMap<String, &RawValue>>(bytes).ok();
    let (mut own, other) = (fields(first)?, fields(second)?);
    let name = ["layers", "manifests"].into_iter().find(|name| own.contains_key(*name) && other.contains_key(*name))?;
    let entries = |list| serde_json::from_str::<Vec<&RawValue>>(RawValue::get(list)).ok();
    let (mut all, others) = (entries(own[name])?, entries(other[name])?);
    // Legacy signatures of one image differ only in their annotations.
    let identity = |entry: &RawValue| {
        serde_json::from_str(entry.get()).ok().map(|entry: Descriptor| (entry.digest, entry.annotations))
    };
    let identities =
        |entries: &[&RawValue]| entries.iter().map(|entry| identity(entry)).collect::<Option<BTreeSet<_>>>();
    let (known, listed) = (identities(&all)?, identities(&others)?);
    if listed.is_subset(&known) {
        return Some(JoinedManifest::First);
    }
    if known.is_subset(&listed) {
        return Some(JoinedManifest::Second);
    }
    all.extend(others.into_iter().filter(|entry| identity(entry).is_some_and(|entry| !known.contains(&entry))));
    let all = to_raw_value(&all).ok()?;
    own.insert(name.to_owned(), &all);
    Some(JoinedManifest::Both(serde_json::to_vec(&own).ok()?.into()))
}

#[cfg(test)]
mod tests {
    use super::{JoinedManifest, join};
    use portolan_oci::Digest;
    use serde_json::json;

    fn listing(field: &str, signatures: &[&str]) -> Vec<u8> {
        let entry =
            |signature| json!({"digest": Digest::sha256_of(b"payload"), "annotations": {"s": signature}, "urls": []});
        json!({"schemaVersion": 2, field: signatures.iter().map(entry).collect::<Vec<_>>()}).to_string().into()
    }

    #[test]
    fn a_union_has_each_entry_of_both_once() {
        for field in ["layers", "manifests"] {
            let joined = |first, second| join(&listing(field, first), &listing(field, second));
            assert_eq!(joined(&["a", "b"], &["b"]), Some(JoinedManifest::First));
            assert_eq!(joined(&["b"], &["a", "b"]), Some(JoinedManifest::Second));
            let both = JoinedManifest::Both(listing(field, &["a", "b", "c"]).into());
            assert_eq!(joined(&["a", "b"], &["c", "b"]), Some(both));
        }
        assert_eq!(join(&listing("layers", &["a"]), &listing("manifests", &["a"])), None);
    }
}
