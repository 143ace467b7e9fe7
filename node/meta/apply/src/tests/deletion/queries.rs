use super::super::world::{GRACE_MS, PIN_MS, World, digest, image, repo, tag};
use super::{WINDOW_MS, delete, deleted, ready_world};
use portolan_meta::command::{Command, PutManifest};
use portolan_meta::deletion::{
    BlobReference, ExpiredPins, active_parents, attached_tag, attached_tag_stem, expired_pins, is_referenced,
    references, repos_below, trash_after, trash_of,
};
use portolan_meta::family::Family;
use portolan_meta::id::RepoId;
use portolan_meta::key;
use portolan_meta::limits;
use portolan_meta::outcome::Outcome;
use portolan_meta::policy::RepoPrefix;
use portolan_meta::query;
use portolan_meta::row::{ChildKind, ManifestPlace, RepoRow};
use portolan_oci::{Algorithm, Digest, RepoName};

fn repo_id(world: &World, name: &str) -> RepoId {
    query::repo(&world.state, &repo(name)).unwrap().unwrap().id
}

#[test]
fn references_explain_why_a_blob_stays() {
    let mut world = ready_world();
    assert!(!is_referenced(&world.state, &digest("layer")).unwrap());
    world.upload(1, "app", "layer");
    world.put_ok(image("m", &["layer"], &[]));
    world.put_ok(image("old", &["layer"], &[]));
    assert_eq!(delete(&mut world, "old"), deleted(0));
    let (repo, until_ms) = (repo_id(&world, "app"), world.now_ms + WINDOW_MS);
    let mut expected = [
        BlobReference::Image { repo, digest: digest("m") },
        BlobReference::Trash { repo, digest: digest("old"), until_ms },
        BlobReference::Pin { repo, until_ms: world.now_ms + PIN_MS },
    ];
    if digest("old") < digest("m") {
        expected.swap(0, 1);
    }
    for limit in 0..=4 {
        let found = references(&world.state, &digest("layer"), limit).unwrap();
        assert_eq!(found, expected[..limit.min(3)], "{limit}");
    }
    assert!(is_referenced(&world.state, &digest("layer")).unwrap());
    let found = |limit| {
        let repo = repo_id(&world, "app");
        active_parents(&world.state, ChildKind::Blob, &digest("layer"), repo, limit).unwrap()
    };
    assert_eq!((found(0), found(9)), (vec![], vec![digest("m")]));
}

#[test]
fn expired_pins_are_read_page_by_page() {
    let mut world = ready_world();
    let names = ["a", "b", "c", "d", "e"];
    for (number, blob) in names.iter().enumerate() {
        world.upload(1, "app", blob);
        let (repo, from, pin_ms) = (repo("other"), repo("app"), if number < 2 { GRACE_MS } else { PIN_MS });
        let mount = Command::MountBlob { repo, from, digest: digest(blob), pin_ms };
        assert_eq!(world.run(1, mount), Outcome::Done);
    }
    assert_eq!(expired_pins(&world.state, None, 100).unwrap(), ExpiredPins::default());
    world.now_ms += PIN_MS;
    world.upload(1, "tick", "tick");
    let mut expected: Vec<Digest> = names.iter().map(|blob| digest(blob)).collect();
    expected.sort();
    for limit in [1, 2, 3, 100] {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let page = expired_pins(&world.state, after.as_ref(), limit).unwrap();
            found.extend(page.blobs);
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        // Two pins of a blob may be on two pages.
        found.dedup();
        assert_eq!(found, expected, "{limit}");
    }
}

#[test]
fn the_trash_is_listed_page_by_page() {
    let mut world = ready_world();
    for name in ["one", "two", "three"] {
        world.put_ok(image(name, &[], &[&format!("{name}-a"), &format!("{name}-b")]));
        world.put_ok(PutManifest { repo: repo("other"), ..image(name, &[], &[]) });
        assert_eq!(delete(&mut world, name), deleted(2));
    }
    let command =
        Command::DeleteManifest { repo: repo("other"), digest: digest("one"), grace_ms: 0, by: String::new() };
    assert_eq!(world.run(1, command), deleted(0));
    let all = trash_after(&world.state, None, 100).unwrap();
    assert_eq!(all.len(), 3 * 3 + 1);
    for limit in [1, 2, 4] {
        let mut found = Vec::new();
        loop {
            let page = trash_after(&world.state, found.last(), limit).unwrap();
            let is_last = page.len() < limit;
            found.extend(page);
            if is_last {
                break;
            }
        }
        assert_eq!(found, all, "{limit}");
    }
    let other = trash_of(&world.state, repo_id(&world, "other"), None, 100).unwrap();
    assert_eq!(other, all[9..]);
    assert_eq!(trash_of(&world.state, repo_id(&world, "app"), Some(&all[0]), 100).unwrap(), all[1..9]);
}

#[test]
fn with_too_many_deleted_images_the_others_count_as_active() {
    let mut world = ready_world();
    world.upload(1, "app", "layer");
    let repo = repo_id(&world, "app");
    // Rows without commands, because so many images take long.
    let count = limits::PARENTS_PER_DELETION + 2;
    for number in 0..count {
        let place = ManifestPlace { repo, digest: digest(&format!("image-{number}")) };
        let edge = key::edge(ChildKind::Blob, &digest("layer"), repo, &place.digest);
        world.state.put(Family::Edges, edge, Vec::new());
        world.state.put(Family::Sys, key::deletion::trash(&place), Vec::new());
    }
    let active = active_parents(&world.state, ChildKind::Blob, &digest("layer"), repo, 16).unwrap();
    assert_eq!(active.len(), 2);
}

#[test]
fn only_tags_with_the_digest_of_an_image_belong_to_it() {
    let image = digest("m");
    let hex = image.hex();
    for (name, expected) in [
        (format!("sha256-{hex}"), Some(image)),
        (format!("sha256-{hex}.sig"), Some(image)),
        (format!("sha256-{hex}.cosign.bundle"), Some(image)),
        (format!("sha256-{hex}-copy"), None),
        (format!("sha256-{}", &hex[1..]), None),
        (format!("sha256-{}", hex.to_uppercase()), None),
        (format!("sha512-{hex}"), None),
        (format!("v-sha256-{hex}"), None),
        ("latest".to_owned(), None),
    ] {
        assert_eq!(attached_tag(&tag(&name)), expected, "{name}");
        let stem = attached_tag_stem(&image).unwrap();
        assert!(expected.is_none() || name.starts_with(stem.as_str()));
    }
    assert_eq!(attached_tag_stem(&Digest::of(Algorithm::Sha512, b"m")), None);
}

#[test]
fn repositories_below_a_prefix_include_the_one_with_its_name() {
    let mut world = World::new();
    let names = ["app", "team", "team-x", "team/a", "team/a/b", "team/c", "team0", "z"];
    for name in names.iter().rev() {
        world.upload(1, name, "layer");
    }
    let cases: [(&str, &[&str]); 5] = [
        ("", &names),
        ("team", &["team", "team/a", "team/a/b", "team/c"]),
        ("team/a", &["team/a", "team/a/b"]),
        ("team/none", &[]),
        ("te", &[]),
    ];
    for (prefix, expected) in cases {
        let prefix = RepoPrefix::parse(prefix).unwrap();
        for limit in [1, 2, 100] {
            let mut found: Vec<(RepoName, RepoRow)> = Vec::new();
            loop {
                let after = found.last().map(|(name, _)| name);
                let page = repos_below(&world.state, &prefix, after, limit).unwrap();
                let is_last = page.len() < limit;
                found.extend(page);
                if is_last {
                    break;
                }
            }
            let names: Vec<String> = found.iter().map(|(name, _)| name.to_string()).collect();
            assert_eq!(names, expected, "{prefix:?}, {limit}");
            assert!(found.iter().all(|(name, row)| row.id == repo_id(&world, name.as_str())));
        }
    }
}
