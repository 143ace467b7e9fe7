//! Invariants that hold in every state.

use portolan_meta::access::{grants, principals};
use portolan_meta::cache_gate::{self, WaitingSubject};
use portolan_meta::codec::{decode, read};
use portolan_meta::deletion::{gc, is_referenced, trash_after};
use portolan_meta::family::Family;
use portolan_meta::id::{NodeId, PrincipalId, RepoId, StoreId};
use portolan_meta::key;
use portolan_meta::level::{MEMBERS, level};
use portolan_meta::limits;
use portolan_meta::manifest_tree;
use portolan_meta::membership::{key_owner, maintenance, member, members, node_keys, removed_node, replacements};
use portolan_meta::memory::MemoryState;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{
    AccessCountRow, BlobState, Child, ChildKind, LocationRow, ManifestPlace, ManifestRow, PinRow, PrincipalKind,
    PrincipalRow, RepoRow, Role, RoleGrant, TagRow, TrustPhase,
};
use portolan_meta::trust::trust;
use portolan_oci::{Digest, RepoName, Tag};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn check(state: &MemoryState) {
    let repos = repos(state);
    let (active, trashed) = (manifests(state, b'r'), manifests(state, b'd'));
    assert!(trashed.keys().all(|place| !active.contains_key(place)), "an active manifest is in the trash");
    let stored: Manifests = active.iter().chain(&trashed).map(|(place, row)| (*place, row.clone())).collect();
    let groups = groups(state);
    groups_belong_to_a_manifest_or_its_mark(state, (&active, &stored), &groups);
    edges_mirror_children(state, &stored, &groups);
    referrers_mirror_subjects(state, &active);
    awaited_blobs_match_their_manifests(state, &stored);
    pinned_and_listed_blobs_are_live(state, &stored, &groups);
    every_blob_can_be_collected_later(state);
    hidden_blobs_have_an_edge(state);
    active_indexes_list_active_manifests(&active, &groups);
    the_trash_is_complete(state, &trashed, &stored);
    tags_point_at_manifests(state, &active, &repos);
    locations_mirror_each_other(state);
    catalog_and_manifests_are_complete(state, &repos, &active);
    nodes_are_members_and_removed_nodes_are_gone(state);
    keys_and_replacements_match_the_members(state);
    only_a_member_is_in_maintenance(state);
    a_next_ca_exists_exactly_during_a_rotation(state);
    principals_match_their_names_and_roles(state);
    withheld_manifests_are_stored_and_were_never_served(state);
}

fn withheld_manifests_are_stored_and_were_never_served(state: &MemoryState) {
    for entry in cache_gate::waiting(state, &RepoPrefix::default(), "", usize::MAX).unwrap() {
        let WaitingSubject::Manifest { digest, .. } = entry.subject else { continue };
        assert!(cache_gate::stored(state, &entry.repo, &digest).unwrap().is_some(), "{}", entry.position);
        let row = cache_gate::image(state, &entry.repo, &digest).unwrap();
        assert!(row.is_none_or(|row| row.served.is_none()), "{}", entry.position);
    }
}

type Manifests = BTreeMap<(RepoId, Digest), ManifestRow>;
type Groups = BTreeMap<(RepoId, Digest), Vec<Child>>;

fn repos(state: &MemoryState) -> BTreeMap<RepoId, (RepoName, RepoRow)> {
    let mut repos = BTreeMap::new();
    let mut by_id = BTreeMap::new();
    for (key, value) in state.rows(Family::Repos) {
        let text = |bytes: &[u8]| -> RepoName { std::str::from_utf8(bytes).unwrap().parse().unwrap() };
        match key[0] {
            b'n' => {
                let row: RepoRow = decode(Family::Repos, key, value).unwrap();
                repos.insert(row.id, (text(&key[1..]), row));
            }
            b'i' => {
                by_id.insert(RepoId(key::split_number(&key[1..]).unwrap().0), text(value));
            }
            b'd' | b'l' | b'p' => {}
            other => panic!("unknown kind {other} of repository key"),
        }
    }
    let names: BTreeMap<RepoId, RepoName> = repos.iter().map(|(id, (name, _))| (*id, name.clone())).collect();
    assert_eq!(names, by_id, "the rows by id and by name must match");
    repos
}

/// The manifests with this kind of row.
fn manifests(state: &MemoryState, kind: u8) -> Manifests {
    let mut manifests = BTreeMap::new();
    for (key, value) in state.rows(Family::Manifests) {
        let (repo, rest) = key::split_number(key).unwrap();
        if rest[0] == kind {
            let (digest, _) = key::split_digest(&rest[1..]).unwrap();
            manifests.insert((RepoId(repo), digest), decode(Family::Manifests, key, value).unwrap());
        }
    }
    manifests
}

fn groups(state: &MemoryState) -> Groups {
    let mut groups = Groups::new();
    for (key, value) in state.rows(Family::Manifests) {
        let (repo, rest) = key::split_number(key).unwrap();
        if rest[0] == b'c' {
            let (digest, _) = key::split_digest(&rest[1..]).unwrap();
            let children: Vec<Child> = decode(Family::Manifests, key, value).unwrap();
            groups.entry((RepoId(repo), digest)).or_default().extend(children);
        }
    }
    groups
}

fn groups_belong_to_a_manifest_or_its_mark(
    state: &MemoryState,
    (active, stored): (&Manifests, &Manifests),
    groups: &Groups,
) {
    let partial: BTreeSet<(RepoId, Digest)> = manifest_tree::partial_manifests(state, None, usize::MAX)
        .unwrap()
        .iter()
        .map(|(place, _)| (place.repo, place.digest))
        .collect();
    assert!(partial.iter().all(|place| !active.contains_key(place)), "a complete manifest is marked as incomplete");
    for place in groups.keys() {
        assert!(stored.contains_key(place) || partial.contains(place), "the groups of {place:?} will never be removed");
    }
}

/// The children of all manifests, including incomplete ones.
fn all_children<'a>(
    manifests: &'a Manifests,
    groups: &'a Groups,
) -> impl Iterator<Item = (&'a (RepoId, Digest), &'a Vec<Child>)> {
    manifests.iter().map(|(place, row)| (place, &row.children)).chain(groups)
}

fn edges_mirror_children(state: &MemoryState, manifests: &Manifests, groups: &Groups) {
    let edges = state.rows(Family::Edges).filter(|(key, _)| key[0] != b'a');
    let stored: BTreeSet<Vec<u8>> = edges.map(|(key, _)| key.to_vec()).collect();
    let expected: BTreeSet<Vec<u8>> = all_children(manifests, groups)
        .flat_map(|((repo, parent), children)| {
            children.iter().map(move |child| key::edge(child.kind, &child.digest, *repo, parent))
        })
        .collect();
    assert_eq!(stored, expected, "edges and children must match");
}

fn referrers_mirror_subjects(state: &MemoryState, manifests: &Manifests) {
    let stored: BTreeSet<Vec<u8>> = state.rows(Family::Referrers).map(|(key, _)| key.to_vec()).collect();
    let expected: BTreeSet<Vec<u8>> = manifests
        .iter()
        .filter_map(|((repo, digest), row)| Some(key::referrer(*repo, row.subject.as_ref()?, digest)))
        .collect();
    assert_eq!(stored, expected, "subjects and referrer rows must match");
}

fn awaited_blobs_match_their_manifests(state: &MemoryState, manifests: &Manifests) {
    let awaited = state.rows(Family::Edges).filter(|(key, _)| key[0] == b'a');
    let stored: BTreeSet<Vec<u8>> = awaited.map(|(key, _)| key.to_vec()).collect();
    let partial = manifest_tree::partial_manifests(state, None, usize::MAX).unwrap();
    let mut expected = BTreeSet::new();
    for (key, value) in state.rows(Family::Manifests) {
        let (repo, rest) = key::split_number(key).unwrap();
        if rest[0] != b'a' {
            continue;
        }
        let (parent, group) = key::split_digest(&rest[1..]).unwrap();
        let place = ManifestPlace { repo: RepoId(repo), digest: parent };
        let exists = manifests.contains_key(&(place.repo, parent))
            || partial.iter().any(|(partial_place, _)| *partial_place == place);
        assert!(exists, "{parent} does not exist, but waits for a blob in group {group:?}");
        let blobs: Vec<Digest> = decode(Family::Manifests, key, value).unwrap();
        assert!(!blobs.is_empty());
        expected.extend(blobs.iter().map(|blob| key::awaited(blob, place.repo, &parent)));
    }
    assert_eq!(stored, expected, "rows of awaited blobs must match the lists of their manifests");
}

fn pinned_and_listed_blobs_are_live(state: &MemoryState, manifests: &Manifests, groups: &Groups) {
    let live = |digest: &Digest| query::blob(state, digest).unwrap().is_some_and(|row| row.state == BlobState::Live);
    for ((repo, parent), children) in all_children(manifests, groups) {
        for child in children {
            match child.kind {
                ChildKind::Blob => assert!(live(&child.digest), "{parent} has an edge to a blob that is not Live"),
                ChildKind::Manifest => {
                    assert!(
                        manifests.contains_key(&(*repo, child.digest)),
                        "{parent} lists a manifest that does not exist"
                    );
                }
            }
        }
    }
    for (key, value) in state.rows(Family::Pins) {
        let (digest, _) = key::split_digest(key).unwrap();
        decode::<PinRow>(Family::Pins, key, value).unwrap();
        assert!(live(&digest), "{digest} has a pin, but is not Live");
    }
}

fn hidden_blobs_have_an_edge(state: &MemoryState) {
    for rest in state.rows(Family::Sys).filter_map(|(key, _)| key.strip_prefix(key::deletion::HIDDEN_BLOBS)) {
        let (blob, rest) = key::split_digest(rest).unwrap();
        let repo = RepoId(key::split_number(rest).unwrap().0);
        assert_eq!(query::parents(state, ChildKind::Blob, &blob, repo, 1).unwrap().len(), 1, "{blob} stays hidden");
    }
}

/// Once all blobs were checked, the garbage collection finds those without an edge only by their pins.
fn every_blob_can_be_collected_later(state: &MemoryState) {
    if gc(state).unwrap().is_audited {
        for (digest, _) in query::blobs_after(state, None, usize::MAX).unwrap() {
            assert!(
                is_referenced(state, &digest).unwrap(),
                "{digest} has neither an edge nor a pin, and stays forever"
            );
        }
    }
}

/// Only an index in the trash, or one that is being pushed, may list a manifest in the trash.
fn active_indexes_list_active_manifests(active: &Manifests, groups: &Groups) {
    for ((repo, parent), children) in all_children(active, groups).filter(|(place, _)| active.contains_key(place)) {
        let mut manifests = children.iter().filter(|child| child.kind == ChildKind::Manifest);
        assert!(
            manifests.all(|child| active.contains_key(&(*repo, child.digest))),
            "{parent} lists a deleted manifest"
        );
    }
}

fn the_trash_is_complete(state: &MemoryState, trashed: &Manifests, stored: &Manifests) {
    let mut marked = BTreeSet::new();
    for entry in trash_after(state, None, usize::MAX).unwrap() {
        let place = (entry.manifest.repo, entry.manifest.digest);
        match entry.tag {
            Some(tag) => assert!(stored.contains_key(&place), "{tag} is in the trash without its manifest"),
            None => assert!(marked.insert(place)),
        }
    }
    assert_eq!(marked, trashed.keys().copied().collect(), "each manifest in the trash must have a row there");
    for (key, _) in state.rows(Family::Manifests) {
        let (repo, rest) = key::split_number(key).unwrap();
        if matches!(rest[0], b'u' | b'h') {
            let (digest, _) = key::split_digest(&rest[1..]).unwrap();
            assert!(stored.contains_key(&(RepoId(repo), digest)), "{digest} does not exist, but has uses or holds");
        }
    }
}

fn tags_point_at_manifests(state: &MemoryState, manifests: &Manifests, repos: &BTreeMap<RepoId, (RepoName, RepoRow)>) {
    let mut mirror = BTreeSet::new();
    for (key, value) in state.rows(Family::Tags) {
        let (repo, rest) = key::split_number(key).unwrap();
        let repo = RepoId(repo);
        let tag: Tag = std::str::from_utf8(rest).unwrap().parse().unwrap();
        let row: TagRow = decode(Family::Tags, key, value).unwrap();
        assert!(manifests.contains_key(&(repo, row.digest)), "{tag} points to a manifest that does not exist");
        mirror.insert(key::tag_of_manifest(repo, &row.digest, &tag));
        let history = query::tag_history(state, &repos[&repo].0, &tag, usize::MAX).unwrap();
        assert!(history.len() as u64 <= limits::TAG_HISTORY);
        assert_eq!(history[0].0, row.revision, "the revision of {tag} must be that of its latest change");
        assert_eq!(history[0].1.digest, Some(row.digest));
        assert!(history.windows(2).all(|pair| pair[0].0 == pair[1].0 + 1), "the revisions of {tag} must have no gaps");
    }
    let stored: BTreeSet<Vec<u8>> = state.rows(Family::TagsByManifest).map(|(key, _)| key.to_vec()).collect();
    assert_eq!(stored, mirror, "tags_by_manifest must match tags");
}

fn locations_mirror_each_other(state: &MemoryState) {
    let mut mirror = BTreeMap::new();
    let mut stores = BTreeSet::new();
    for (key, value) in state.rows(Family::Loc) {
        let (digest, rest) = key::split_digest(key).unwrap();
        let (store, rest) = key::split_number(rest).unwrap();
        let (file, _) = key::split_file(rest).unwrap();
        let store = StoreId(store);
        let row: LocationRow = decode(Family::Loc, key, value).unwrap();
        let blob = query::blob(state, &digest).unwrap().unwrap();
        assert_eq!(row.generation, blob.generation, "a copy of {digest} has the wrong generation");
        assert!(stores.insert((digest, store)), "{store} holds {digest} twice");
        assert!(
            !state.rows(Family::Reclaim).any(|(key, _)| key == key::reclaim(store, file)),
            "a recorded copy is also marked for deletion"
        );
        mirror.insert(key::location_by_store(store, &digest, file), value.clone());
    }
    let stored: BTreeMap<Vec<u8>, _> =
        state.rows(Family::LocByStore).map(|(key, value)| (key.to_vec(), value.clone())).collect();
    assert_eq!(stored, mirror, "loc_by_store must match loc");
}

fn catalog_and_manifests_are_complete(
    state: &MemoryState,
    repos: &BTreeMap<RepoId, (RepoName, RepoRow)>,
    manifests: &Manifests,
) {
    let mut with_manifest: Vec<RepoName> = Vec::new();
    for (repo, (name, row)) in repos {
        let has_manifest = manifests.keys().any(|(id, _)| id == repo);
        assert!(row.ever_held || !has_manifest, "{name} has a manifest, but is marked as if it never had one");
        if has_manifest {
            with_manifest.push(name.clone());
        }
    }
    with_manifest.sort();
    assert_eq!(
        query::catalog(state, None, usize::MAX).unwrap(),
        with_manifest,
        "the catalog must list the repositories with a manifest"
    );
    for (repo, digest) in manifests.keys() {
        let manifest = query::manifest(state, &repos[repo].0, digest).unwrap().unwrap();
        assert_eq!(manifest.bytes.len() as u64, manifest.row.size);
    }
}

fn nodes_are_members_and_removed_nodes_are_gone(state: &MemoryState) {
    let members = members(state).unwrap();
    if level(state).unwrap() < MEMBERS {
        assert!(members.is_empty(), "the first release does not know members");
        return;
    }
    let names: BTreeSet<&String> = members.iter().map(|(_, row)| &row.name).collect();
    assert_eq!(names.len(), members.len(), "two members have the same name");
    for node in query::nodes(state).unwrap() {
        let row = member(state, node.id).unwrap().expect("every node must be a member");
        assert_eq!((row.name, row.region, row.peer), (node.name, node.region, node.peer));
    }
    for (key, _) in state.rows(Family::Sys).filter(|(key, _)| key.starts_with(key::REMOVED)) {
        let id = NodeId(key::split_number(&key[key::REMOVED.len()..]).unwrap().0);
        assert!(removed_node(state, id).unwrap().is_some() && member(state, id).unwrap().is_none());
        assert_eq!(query::start(state, id).unwrap(), None);
        let store = StoreId::from(id);
        let rows = [
            (Family::Nodes, key::node(id)),
            (Family::Stores, key::store(store)),
            (Family::Dedupe, key::dedupe_window(id)),
        ];
        assert!(rows.iter().all(|(family, key)| !state.rows(*family).any(|(other, _)| other == key)), "{id} has rows");
        assert_eq!(query::copies_in(state, store, None, 1).unwrap(), [], "{id} was removed, but has copies");
    }
}

fn keys_and_replacements_match_the_members(state: &MemoryState) {
    let keys = node_keys(state).unwrap();
    for (id, row) in &keys {
        assert!(member(state, *id).unwrap().is_some(), "{id} has a key, but is not a member");
        assert_eq!(key_owner(state, &row.fingerprint).unwrap(), Some(*id));
    }
    for (key, value) in state.rows(Family::Sys).filter(|(key, _)| key.starts_with(key::KEY_OWNERS)) {
        let id: NodeId = decode(Family::Sys, key, value).unwrap();
        let has_key = keys.iter().any(|(other, row)| *other == id && key == key::key_owner(&row.fingerprint));
        assert_ne!(has_key, removed_node(state, id).unwrap().is_some(), "only removed nodes may lack their key: {id}");
    }
    for (id, row) in replacements(state).unwrap() {
        let replaced = member(state, id).unwrap().expect("only members can wait for a replacement");
        assert!(!replaced.intent.is_removal(), "{id} leaves already, but waits for a replacement");
        assert!(member(state, row.node).unwrap().is_some(), "the replacement of {id} is not a member");
    }
}

fn only_a_member_is_in_maintenance(state: &MemoryState) {
    if let Some(row) = maintenance(state).unwrap() {
        assert!(member(state, row.node).unwrap().is_some(), "{} is in maintenance, but is not a member", row.node);
    }
}

fn a_next_ca_exists_exactly_during_a_rotation(state: &MemoryState) {
    if let Some(row) = trust(state).unwrap() {
        let uses_two = matches!(row.phase, TrustPhase::Distributing | TrustPhase::Issuing | TrustPhase::Reverting);
        assert_eq!(row.next.is_some(), uses_two, "{row:?}");
        let is_settled = row.phase == TrustPhase::Settled && row.request.is_none();
        assert!(row.authority.is_some() || !is_settled, "a row without a CA");
    }
}

pub(super) fn principals_match_their_names_and_roles(state: &MemoryState) {
    let all: BTreeMap<PrincipalId, PrincipalRow> =
        principals(state, None, None, usize::MAX).unwrap().into_iter().collect();
    let ids = |prefix: &[u8]| -> BTreeMap<Vec<u8>, PrincipalId> {
        let rows = state.rows(Family::Sys).filter(|(key, _)| key.starts_with(prefix));
        rows.map(|(key, value)| (key.to_vec(), decode(Family::Sys, key, value).unwrap())).collect()
    };
    let names: BTreeMap<Vec<u8>, PrincipalId> =
        all.iter().map(|(id, row)| (key::access::name(&row.name), *id)).collect();
    let external = all.iter().filter_map(|(id, row)| {
        let external = row.external.as_ref()?;
        Some((key::access::external(row.kind, external), *id))
    });
    assert_eq!(ids(key::access::NAMES), names, "each name must belong to the principal that has it");
    assert_eq!(names.len(), all.len(), "two principals have the same name");
    assert_eq!(ids(key::access::EXTERNAL), external.collect(), "each identity must belong to one principal");
    for (key, _) in state.rows(Family::Sys).filter(|(key, _)| key.starts_with(key::access::ACTIVITIES)) {
        let (id, _) = key::split_number(&key[key::access::ACTIVITIES.len()..]).unwrap();
        assert!(all.contains_key(&PrincipalId(id)), "the activity of a removed principal is left");
    }
    let (mut roles, mut admins) = (0, BTreeSet::new());
    let is_lasting_admin = |grant: &RoleGrant| grant.role == Role::Admin && grant.until_ms.is_none();
    for entry in grants(state, None, None, usize::MAX).unwrap() {
        let (holder, prefix) = (entry.holder, entry.prefix);
        assert!(!entry.row.roles.is_empty(), "{holder:?} has a row without roles on {prefix:?}");
        roles += entry.row.roles.len() as u64;
        let is_able = all.get(&holder).is_some_and(|row| row.is_enabled && row.kind != PrincipalKind::Group);
        if is_able && entry.row.roles.iter().any(is_lasting_admin) {
            admins.insert(key::access::admin(holder));
        }
        let has_role_of_cluster = entry.row.roles.iter().any(|grant| grant.role.is_of_cluster());
        assert!(!has_role_of_cluster || prefix.as_str().is_empty(), "a role of the cluster on {prefix:?}");
        if holder > PrincipalId::SIGNED_IN {
            let row = all.get(&holder).expect("only existing principals may have roles");
            let is_inside = row.home.as_ref().is_none_or(|home| home.contains(&prefix) && !has_role_of_cluster);
            assert!(is_inside, "{} has a role on {prefix:?}, outside of its home", row.name);
        }
    }
    let counts: AccessCountRow = read(state, Family::Sys, key::access::COUNTS).unwrap().unwrap_or_default();
    assert_eq!(counts, AccessCountRow { principals: all.len() as u64, grants: roles });
    let recorded = state.rows(Family::Sys).filter(|(key, _)| key.starts_with(key::access::ADMINS));
    assert_eq!(recorded.map(|(key, _)| key.to_vec()).collect::<BTreeSet<_>>(), admins, "the recorded admins");
}
