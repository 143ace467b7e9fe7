//! Random histories of a hub and a site, which follows it directly or through two laptops.

use super::cluster::{ModelCluster, name};
use super::hub::{ModelHub, Pardons};
use super::site::{ModelSite, Selection};
use portolan_meta::command::{Command, DeletionCommand};
use portolan_meta::events::FeedCommand;
use portolan_meta::glob;
use portolan_meta::outcome::Outcome;
use portolan_meta::query;
use portolan_meta::row::HoldRow;
use portolan_meta::site;
use portolan_oci::{Digest, manifest};
use portolan_registry_deletion::lifecycle::fixtures::DAY;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const REPOS: [&str; 3] = ["prod/app", "prod/db", "prod/maps"];
const TAGS: [&str; 5] = ["stable", "v1", "v2", "v3", "ci"];
const PATTERNS: [Option<&str>; 4] = [None, Some("stable,v*"), Some("!ci"), Some("stable")];
const NAMES: [&[&str]; 3] = [&[], &["app", "db"], &["!db"]];

/// What a source serves under a selected tag.
#[derive(Debug, Default)]
struct ServedImage {
    /// The tag, and those of its signatures.
    tags: BTreeMap<String, Digest>,
    manifests: BTreeSet<Digest>,
    blobs: BTreeSet<Digest>,
}

/// By repository and tag.
type ServedImages = BTreeMap<(&'static str, String), ServedImage>;

pub(super) struct World {
    random: StdRng,
    hub: ModelHub,
    /// The sources of the site; none if it follows the hub.
    laptops: Vec<ModelSite>,
    site: ModelSite,
    selection: Selection,
    /// All images that had a tag, and all referrers.
    images: Vec<(&'static str, Digest)>,
    /// What the source has served at the last inventory that the site has accepted, and whether it had a quarantine.
    heard: (ServedImages, bool),
    /// Images that the site has refused for the hub, and how often it has served one of them again.
    stopped: BTreeSet<(&'static str, Digest)>,
    returns: Pardons,
    /// The held images of the site, each with its manifests and blobs.
    held: Vec<(&'static str, Digest, Vec<Digest>)>,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let selection = Selection::default();
        let laptops = if seed.is_multiple_of(3) { &["one", "two"][..] } else { &[] };
        Self {
            random: StdRng::seed_from_u64(seed),
            hub: ModelHub::new(),
            laptops: laptops.iter().map(|name| ModelSite::new(name, &selection)).collect(),
            site: ModelSite::new("site", &selection),
            selection,
            images: Vec::new(),
            heard: Default::default(),
            stopped: BTreeSet::new(),
            returns: Pardons::new(),
            held: Vec::new(),
        }
    }

    pub(super) fn run(mut self, steps: usize) {
        REPOS.into_iter().for_each(|repo| self.release(repo));
        for step in 1..=steps {
            if self.random.random_bool(0.7) {
                self.change_hub();
            } else {
                self.change_site();
            }

            for position in 0..self.laptops.len() {
                for _ in 0..self.pick([0, 0, 0, 3, 20]) {
                    self.laptops[position].tick(&self.hub.cluster);
                }
            }
            for _ in 0..self.pick([0, 1, 2, 12]) {
                self.tick();
            }
            if step % 40 == 0 {
                self.check_progress();
            }
        }
    }

    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        choices.into_iter().choose(&mut self.random).unwrap()
    }

    /// Mostly one of the latest.
    fn pick_image(&mut self) -> (&'static str, Digest) {
        let count = self.pick([3, 6, usize::MAX]);
        self.pick(Vec::from_iter(self.images.iter().rev().take(count).copied()))
    }

    fn release(&mut self, repo: &'static str) {
        let blobs = self.pick(1..3);
        let tag = self.pick(TAGS);
        let image = self.hub.build(repo, blobs, self.random.random_bool(0.3));
        let count = self.pick(1..=2);
        self.hub.tag(repo, image, &[tag, "stable"][..count.min(1 + usize::from(tag != "stable"))]);
        self.images.push((repo, image));
    }

    fn change_hub(&mut self) {
        let (repo, image) = self.pick_image();
        let is_stored = self.hub.cluster.manifest(repo, &image).is_some();
        let part = self.hub.cluster.contents(repo, &image).0.into_iter().choose(&mut self.random).unwrap_or(image);
        let tag = self.pick(TAGS);
        match self.pick(0..20) {
            0..4 => self.release(repo),
            4..7 => {
                self.release(REPOS[0]);
                self.hub.is_joint = true;
                self.release(REPOS[1]);
                self.hub.is_joint = false;
            }
            7 | 8 => self.hub.tag(repo, image, &[tag]),
            9 => drop(self.hub.cluster.0.propose(Command::DeleteTag {
                repo: name(repo),
                tag: tag.parse().unwrap(),
                by: "root".to_owned(),
            })),
            10 if is_stored => self.hub.sign(repo, part),
            11 if is_stored => {
                let referrer = self.hub.attach(repo, part);
                self.images.push((repo, referrer));
            }
            12 | 13 if is_stored => self.hub.quarantine(repo, if tag == "ci" { part } else { image }),
            14 => self
                .hub
                .quarantines()
                .into_iter()
                .choose(&mut self.random)
                .into_iter()
                .for_each(|row| self.hub.lift(row)),
            15 | 16 => self.hub.purge(repo, image),
            17 => drop(self.hub.cluster.delete(repo, image, "root")),
            18 => self.hub.cluster.empty_trash(repo),
            _ => {
                // The log of changes ends.
                self.hub.cluster.0.now_ms += 8 * DAY;
                self.hub.cluster.0.run(Command::Feed(FeedCommand::Trim));
            }
        }
    }

    fn change_site(&mut self) {
        let blobs = self.site.cluster.blobs();
        match self.pick(0..10) {
            0 | 1 => self.site.is_online = self.random.random_bool(0.6),
            2 => self.site.restart(),
            3 => {
                self.selection.only = self.pick(NAMES);
                self.selection.tags = self.pick(PATTERNS);
                self.selection.is_arm_only = self.random.random_bool(0.4);
                self.site.select(&self.selection);
            }
            4 | 5 if !self.laptops.is_empty() => {
                self.selection.source = 1 - self.selection.source;
                self.site.select(&self.selection);
            }
            4 | 6 => self.site.room = self.pick([blobs.len(), blobs.len() + 3, usize::MAX]),
            7 => blobs.into_iter().choose(&mut self.random).into_iter().for_each(|blob| self.site.lose(blob)),
            _ => self.hold(),
        }
    }

    fn hold(&mut self) {
        let (repo, image) = self.pick_image();
        let hold = HoldRow { until_ms: None, by: "shop".to_owned(), reason: String::new(), at_ms: 0 };
        let command = DeletionCommand::Hold { repo: name(repo), digests: vec![image], name: "pods".to_owned(), hold };
        if self.held.len() < 4 && self.site.cluster.manifest(repo, &image).is_some() {
            assert!(!matches!(self.site.cluster.deletion(command), Outcome::Refused(_)));
            self.held.push((repo, image, self.parts_of(image)));
        }
    }

    /// The manifest, its platforms and their blobs.
    fn parts_of(&self, image: Digest) -> Vec<Digest> {
        let parsed = manifest::parse(None, &self.hub.built[&image]).unwrap();
        let platforms = parsed.manifests.iter().flat_map(|platform| self.parts_of(platform.digest));
        platforms.chain(parsed.blobs.iter().map(|blob| blob.digest)).chain([image]).collect()
    }

    fn source(&self) -> &ModelCluster {
        self.laptops.get(self.selection.source).map_or(&self.hub.cluster, |laptop| &laptop.cluster)
    }

    fn tick(&mut self) {
        let source = self.laptops.get(self.selection.source).map_or(&self.hub.cluster, |laptop| &laptop.cluster);
        self.site.tick(source);
        if self.site.has_heard {
            let quarantines = portolan_meta::gate::quarantine_count(&source.0.state).unwrap();
            self.heard = (self.served_by(source), quarantines > 0);
        }

        if self.site.status.is_current {
            self.check_content();
        }
        self.check_orders();
        self.check_holds();
    }

    fn selects(&self, repo: &str, tag: &str) -> bool {
        let patterns = self.selection.tags.into_iter().flat_map(|pattern| pattern.split(','));
        glob::selects(self.selection.only.iter().copied(), &repo["prod/".len()..]) && glob::selects(patterns, tag)
    }

    /// Reads the selected images as a client would.
    fn served_by(&self, source: &ModelCluster) -> ServedImages {
        let mut served = ServedImages::new();
        for repo in REPOS {
            let tags = source.tags(repo);
            for (tag, digest) in tags.iter().filter(|(tag, _)| !tag.starts_with("sha256-") && self.selects(repo, tag)) {
                let mut image = ServedImage { tags: [(tag.clone(), *digest)].into(), ..ServedImage::default() };
                self.add_served(&mut image, (source, repo, &tags), *digest);
                served.insert((repo, tag.clone()), image);
            }
        }
        served
    }

    fn add_served(
        &self,
        image: &mut ServedImage,
        at: (&ModelCluster, &str, &BTreeMap<String, Digest>),
        digest: Digest,
    ) {
        let (source, repo, tags) = at;
        let Some(bytes) = source.manifest(repo, &digest).filter(|_| !source.is_quarantined(repo, &digest)) else {
            return;
        };
        image.manifests.insert(digest);
        image.blobs.extend(manifest::parse(None, &bytes).unwrap().blobs.iter().map(|blob| blob.digest));

        let json: Value = serde_json::from_slice(&bytes).unwrap();
        let entries = json["manifests"].as_array().into_iter().flatten();
        let platforms =
            entries.filter(|entry| !self.selection.is_arm_only || entry["platform"]["architecture"] == "arm64");
        let mut parts: Vec<Digest> =
            platforms.map(|entry| entry["digest"].as_str().unwrap().parse().unwrap()).collect();

        let referrers = query::referrers(&source.0.state, &name(repo), &digest, None, None, 100).unwrap();
        parts.extend(referrers.into_iter().map(|(referrer, _)| referrer));
        if let Some((tag, signature)) = tags.get_key_value(&format!("sha256-{}.sig", digest.hex()))
            && !source.is_quarantined(repo, signature)
        {
            image.tags.insert(tag.clone(), *signature);
            parts.push(*signature);
        }
        parts.into_iter().for_each(|part| self.add_served(image, at, part));
    }

    /// The first promise.
    fn check_content(&self) {
        let (served, has_quarantine) = &self.heard;
        let site = &self.site.cluster;
        assert!(*has_quarantine || self.site.report.lacking.is_empty(), "{:?}", self.site.report);
        assert_eq!(self.site.report.lacking, self.site.status.withheld);

        for ((repo, tag), image) in served {
            if self.site.report.lacking.contains(&format!("{repo}:{tag}")) {
                continue;
            }
            for (name, digest) in &image.tags {
                assert_eq!(site.digest_of(repo, name), Some(*digest), "{repo}:{name} of {tag}");
            }
            for digest in &image.manifests {
                assert!(
                    site.manifest(repo, digest).is_some() && !site.is_quarantined(repo, digest),
                    "{digest} of {repo}:{tag}"
                );
            }
            assert!(image.blobs.iter().all(|blob| site.has_blob(repo, blob)), "a blob of {repo}:{tag}");
        }

        for repo in REPOS {
            for (tag, digest) in site.tags(repo).into_iter().filter(|(tag, _)| !tag.starts_with("sha256-")) {
                let is_deleted = self.selects(repo, &tag) && !served.contains_key(&(repo, tag.clone()));
                assert!(!is_deleted || self.is_held(repo, digest), "{repo}:{tag} is left");
            }
        }
    }

    /// A hold on an image also protects its referrers.
    fn is_held(&self, repo: &str, digest: Digest) -> bool {
        let subject = manifest::parse(None, &self.hub.built[&digest]).unwrap().subject.map(|subject| subject.digest);
        self.held
            .iter()
            .any(|(held_repo, image, _)| *held_repo == repo && (*image == digest || Some(*image) == subject))
    }

    /// The second promise. The old image of a tag stays until the new one is complete, so both have to fit.
    fn check_progress(&mut self) {
        for laptop in &mut self.laptops {
            laptop.catch_up(&self.hub.cluster);
        }

        let site = &self.site.cluster;
        let mut needed: BTreeSet<Digest> =
            self.served_by(self.source()).into_values().flat_map(|image| image.blobs).collect();
        for repo in REPOS {
            let tagged =
                site.tags(repo).into_iter().filter(|(tag, _)| self.selects(repo, tag)).map(|(_, digest)| digest);
            let held = self.held.iter().filter(|held| held.0 == repo).map(|held| held.1);
            let wanted =
                self.source().tags(repo).into_iter().filter(|(tag, _)| self.selects(repo, tag)).map(|tag| tag.1);
            needed.extend(tagged.chain(held).chain(wanted).flat_map(|image| site.contents(repo, &image).1));
        }

        self.site.room = needed.len();
        self.site.is_online = true;
        for _ in 0..1_000 {
            self.tick();
            if self.site.status.is_current {
                return;
            }
        }
        self.site.catch_up(self.laptops.get(self.selection.source).map_or(&self.hub.cluster, |laptop| &laptop.cluster));
    }

    /// The third promise. A site that is current has also removed all that is purged.
    fn check_orders(&mut self) {
        let site = &self.site.cluster;
        for (repo, image) in BTreeSet::from_iter(self.images.iter().copied()) {
            let is_purged = site::purged(&site.0.state, &name(repo), &image).unwrap().is_some();
            if is_purged || site.is_quarantined(repo, &image) {
                self.stopped.insert((repo, image));
            } else if site.manifest(repo, &image).is_some() && self.stopped.remove(&(repo, image)) {
                *self.returns.entry(image).or_default() += 1;
                assert!(self.returns.get(&image) <= self.hub.pardons.get(&image), "{repo}@{image} has returned");
            }
        }

        if self.site.status.is_current && self.site.has_heard && self.laptops.is_empty() {
            for row in site::purged_blobs(&self.hub.cluster.0.state).unwrap() {
                for repo in REPOS.into_iter().filter(|repo| site.has_blob(repo, &row.digest)) {
                    let is_recorded = site::purged_blob(&site.0.state, &row.digest).unwrap().is_some();
                    assert!(is_recorded, "a blob of {repo} is left, and no report would name it");
                }
            }
            for repo in REPOS {
                let purged = site::purged_in(&self.hub.cluster.0.state, &name(repo)).unwrap();
                assert!(
                    purged.iter().all(|row| site.manifest(repo, &row.digest).is_none()),
                    "an image of {repo} is left"
                );
            }
        }
    }

    /// The fourth promise.
    fn check_holds(&mut self) {
        for (repo, image, parts) in
            self.held.extract_if(.., |(repo, image, _)| self.site.cluster.manifest(repo, image).is_none())
        {
            let is_purged = |part| self.hub.purged.contains(&part) && self.hub.named.contains(&(repo.to_owned(), part));
            let mut manifests = parts.into_iter().filter(|part| self.hub.built.contains_key(part));
            assert!(manifests.any(is_purged), "the held {repo}@{image} has gone");
        }
    }
}
