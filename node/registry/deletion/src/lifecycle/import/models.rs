//! Compares imported rules with small models of ECR and Harbor, for generated policies and repositories. The models follow
//! the evaluation rules in the user guide of ECR, and the selectors and templates of Harbor.

use super::import_rules;
use super::tests::{ecr_rule, harbor_rule};
use crate::lifecycle::rules::parse_rule;
use crate::lifecycle::usage::fixtures::{DAY, TestRegistry, digest};
use crate::retention::{RetentionClock, RetentionPlan};
use portolan_meta::query;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

const CASES: u64 = 1_000;
const REPO: &str = "app";
const DAYS: u64 = 40;

/// An image. Times are in days before the evaluation.
#[derive(Debug)]
struct ModelImage {
    tags: Vec<String>,
    pushed: u64,
    pulled: Option<u64>,
}

impl ModelImage {
    fn has(&self, glob: &str) -> bool {
        self.tags.iter().any(|tag| matches(glob, tag))
    }
}

/// Globs with `*`, `?` and `{a,b}`.
fn matches(glob: &str, tag: &str) -> bool {
    match glob.chars().next() {
        None => tag.is_empty(),
        Some('*') => (0..=tag.len()).any(|skipped| matches(&glob[1..], &tag[skipped..])),
        Some('{') => {
            let (list, rest) = glob[1..].split_once('}').unwrap();
            list.split(',').any(|choice| matches(&format!("{choice}{rest}"), tag))
        }
        Some(letter) => tag.starts_with(|first| letter == '?' || letter == first) && matches(&glob[1..], &tag[1..]),
    }
}

/// Images with up to three tags, the newest first.
fn generate_images(rng: &mut StdRng) -> Vec<ModelImage> {
    let image = |number: u64| {
        let (pushed, count) = (number * 5 + rng.random_range(0..5), rng.random_range(0..=3));
        let forms = ["live#", "build-#", "v#", "v#-rc", "pr-#", "4f2a#"].sample(rng, count);
        let tags = forms.map(|form| form.replace('#', &number.to_string())).collect();
        ModelImage { tags, pushed, pulled: rng.random_bool(0.4).then(|| rng.random_range(0..=pushed)) }
    };
    (0..DAYS / 5).map(image).collect()
}

/// The positions of the images that lose a tag, or are deleted, by the imported policy.
fn deleted_here(images: &[ModelImage], rules: &[Value], immutable: Option<&str>) -> Vec<usize> {
    let mut registry = TestRegistry::new();
    for day in (0..DAYS).rev() {
        registry.now_ms += DAY;
        for (number, image) in images.iter().enumerate() {
            if image.pushed == day {
                registry.push(
                    REPO,
                    &number.to_string(),
                    &[],
                    &image.tags.iter().map(String::as_str).collect::<Vec<_>>(),
                );
            }
            if image.pulled == Some(day) {
                registry.pull(REPO, &number.to_string());
            }
        }
    }
    let imported = import_rules(&json!({ "rules": rules }).to_string(), immutable).unwrap();
    let rules: Vec<_> = imported.rules.iter().map(|rule| parse_rule(rule).unwrap()).collect();
    let (state, now_ms) = (&registry.state, registry.now_ms + DAY / 2);
    let repo = query::repo(state, &REPO.parse().unwrap()).unwrap().unwrap().id;
    let plan = RetentionPlan::read(state, repo, &rules, RetentionClock { now_ms, reported_ms: now_ms }).unwrap();
    let tagged = plan.tags(state, None, 100).unwrap().into_iter().map(|tag| (tag.row.digest, tag.verdict));
    let untagged =
        plan.untagged(state, None, 100).unwrap().images.into_iter().map(|image| (image.digest, image.verdict));
    let due: Vec<_> = tagged.chain(untagged).filter(|(_, verdict)| verdict.is_due).map(|(image, _)| image).collect();
    (0..images.len()).filter(|number| due.contains(&digest(&number.to_string()))).collect()
}

/// A policy, the immutable tags, and whether the original registry deletes each image.
type Original = (Vec<Value>, Option<&'static str>, Vec<bool>);

fn compare(generate: fn(&mut StdRng, &[ModelImage]) -> Original) {
    let (mut here, mut there) = (0, 0);
    for seed in 0..CASES {
        let mut rng = StdRng::seed_from_u64(seed);
        let images = generate_images(&mut rng);
        let (rules, immutable, is_deleted) = generate(&mut rng, &images);
        for image in deleted_here(&images, &rules, immutable) {
            assert!(is_deleted[image], "seed {seed}: {} keeps image {image} of {images:?}", json!(rules));
            here += 1;
        }
        there += is_deleted.iter().filter(|is_deleted| **is_deleted).count();
    }
    // A translation that deletes nothing would pass too.
    assert!(here * 3 > there, "the imported rules delete only {here} of {there} images");
}

/// The first rule that selects an image decides about it. Later rules still count it.
#[test]
fn an_imported_ecr_policy_deletes_nothing_that_ecr_keeps() {
    compare(|rng, images| {
        let (mut rules, mut verdicts) = (Vec::new(), vec![None; images.len()]);
        for priority in 1..=rng.random_range(1..=4) {
            let selections: [&[&str]; 9] = [
                &["any"],
                &["untagged"],
                &["*"],
                &["live*"],
                &["build-*"],
                &["v*"],
                &["*-rc"],
                &["v3"],
                &["live*", "v*"],
            ];
            let tags = *selections.choose(rng).unwrap();
            let count = *["imageCountMoreThan", "sinceImagePushed", "sinceImagePulled"].choose(rng).unwrap();
            let number = *[1, 2, 3, 10, 25, 99_999].choose(rng).unwrap();
            let selection = if matches!(tags, ["any" | "untagged"]) { json!(tags[0]) } else { json!(tags) };
            rules.push(ecr_rule(priority, &selection, count, number));
            let selected = images.iter().zip(&mut verdicts).filter(|(image, _)| match tags {
                ["any"] => true,
                ["untagged"] => image.tags.is_empty(),
                globs => globs.iter().all(|glob| image.has(glob)),
            });
            for (newer, (image, verdict)) in (0..).zip(selected) {
                let value = match count {
                    "imageCountMoreThan" => newer,
                    "sinceImagePushed" => image.pushed,
                    _ => image.pulled.unwrap_or(image.pushed),
                };
                verdict.get_or_insert(value >= u64::from(number));
            }
        }
        (rules, None, verdicts.into_iter().map(|verdict| verdict == Some(true)).collect())
    });
}

/// An image stays if it has an immutable tag, or if any rule retains it.
#[test]
fn an_imported_harbor_policy_deletes_nothing_that_harbor_keeps() {
    compare(|rng, images| {
        let (mut rules, immutable) = (Vec::new(), rng.random_bool(0.3).then_some("v*"));
        let mut is_deleted: Vec<bool> =
            images.iter().map(|image| !immutable.is_some_and(|tags| image.has(tags))).collect();
        for _ in 0..rng.random_range(1..=3) {
            let patterns = ["**", "v*", "v?", "live*", "*-rc", "{pr,build}-*", "{v*, pr-*}", "v*,pr-*"];
            let (pattern, excludes) = (*patterns.choose(rng).unwrap(), rng.random_bool(0.3));
            let templates = ["always", "latestPushedK", "latestPulledN", "nDaysSinceLastPush", "nDaysSinceLastPull"];
            let (template, number) = (*templates.choose(rng).unwrap(), *[0, 1, 2, 10, 25].choose(rng).unwrap());
            rules.push(harbor_rule(template, number, if excludes { "excludes" } else { "matches" }, pattern));
            let is_selected = |image: &ModelImage| image.tags.iter().any(|tag| matches(pattern, tag) != excludes);
            let mut selected: Vec<_> =
                images.iter().zip(&mut is_deleted).filter(|(image, _)| is_selected(image)).collect();
            if template == "latestPulledN" {
                selected.sort_by_key(|(image, _)| image.pulled.unwrap_or(u64::MAX));
            }
            for (newer, (image, is_deleted)) in (0..).zip(selected) {
                *is_deleted &= match template {
                    "always" => false,
                    "nDaysSinceLastPush" => image.pushed >= number,
                    "nDaysSinceLastPull" => image.pulled.is_none_or(|pulled| pulled >= number),
                    _ => newer >= number,
                };
            }
        }
        // No imported rule may delete an image without a tag.
        let is_deleted = images.iter().zip(is_deleted).map(|(image, is_deleted)| is_deleted && !image.tags.is_empty());
        (rules, immutable, is_deleted.collect())
    });
}
