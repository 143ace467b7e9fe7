//! Which blobs a client may rely on. A client skips the upload of a layer if HEAD finds the blob, and pushes the
//! manifest later. Until then, the blob must not be collected. So a pin counts only if it lasts long enough. An edge
//! may end at any time, but then leaves a pin that does.

/// Whether the repository still shows a blob at the given time, unless a client deletes it. `shown_until_ms`: see
/// [`portolan_meta::query::VisibleBlob::until_ms`].
pub(super) fn is_promised(shown_until_ms: Option<u64>, time_ms: u64) -> bool {
    shown_until_ms.is_none_or(|until_ms| until_ms > time_ms)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
mod tests {
    use super::is_promised;
    use portolan_meta::codec::encode;
    use portolan_meta::family::Family;
    use portolan_meta::id::RepoId;
    use portolan_meta::key;
    use portolan_meta::memory::MemoryState;
    use portolan_meta::query;
    use portolan_meta::row::{BlobRow, BlobState, ChildKind, PinRow, RepoRow};
    use portolan_oci::{Digest, RepoName};

    #[test]
    fn only_an_image_or_a_pin_that_lasts_promises_a_blob() {
        let (name, digest): (RepoName, Digest) = ("team/app".parse().unwrap(), Digest::sha256_of(b"layer"));
        let (here, elsewhere) = (RepoId(1), RepoId(2));
        let blob = BlobRow { size: 5, state: BlobState::Live, generation: 1, at_ms: 0, sums: None };
        for (edge, pin, has_blob, expected) in [
            (None, None, true, false),
            (None, Some((here, 100)), true, false),
            (None, Some((here, 101)), true, true),
            (None, Some((elsewhere, 101)), true, false),
            (None, Some((here, 101)), false, false),
            (Some(here), None, true, true),
            (Some(here), Some((here, 5)), true, true),
            (Some(elsewhere), None, true, false),
        ] {
            let mut state = MemoryState::new();
            state.put(Family::Repos, key::repo(&name), encode(&RepoRow { id: here, ever_held: true }));
            if has_blob {
                state.put(Family::Blobs, key::blob(&digest), encode(&blob));
            }
            if let Some(repo) = edge {
                let edge = key::edge(ChildKind::Blob, &digest, repo, &Digest::sha256_of(b"manifest"));
                state.put(Family::Edges, edge, Vec::new());
            }
            if let Some((repo, until_ms)) = pin {
                state.put(Family::Pins, key::pin(&digest, repo), encode(&PinRow { until_ms }));
            }
            let shown = query::visible_blob(&state, &name, &digest).unwrap();
            let found = shown.is_some_and(|blob| is_promised(blob.until_ms, 100));
            assert_eq!(found, expected, "edge {edge:?}, pin {pin:?}, blob {has_blob}");
        }
    }
}
