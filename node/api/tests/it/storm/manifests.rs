//! Random manifests, built from valid and malformed parts.

use super::dice::pick;
use super::grammar::Known;
use crate::support::{IMAGE, INDEX, descriptor};
use rand::{RngExt, rngs::StdRng};
use serde_json::{Value, json};

const KINDS: [&str; 9] = [
    IMAGE,
    IMAGE,
    INDEX,
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.oci.artifact.manifest.v1+json",
    "application/vnd.example.own+json",
    "application/json",
    "nonsense",
];
const REFERENCES: [&str; 5] =
    ["t", "v2", "_", "sha256:44136fa355b3678a1146ad16f7e8649e94fb4fc21fe77e8310c060f61caaff8a", "-"];
const QUERIES: [&str; 4] = ["", "", "?tag=x&tag=y", "?tag="];

/// A push: target, `Content-Type` and body.
pub(super) fn push(random: &mut StdRng, known: &Known) -> (String, Option<&'static str>, Vec<u8>) {
    let kind = pick(random, &KINDS);
    let target = format!("/v2/a/manifests/{}{}", pick(random, &REFERENCES), pick(random, &QUERIES));
    let mut manifest = base(random, known);
    for _ in 0..random.random_range(0..3) {
        let (field, value) = mutation(random, known);
        manifest[field] = value;
    }
    if random.random_range(0..3) > 0 {
        manifest["mediaType"] = json!(kind);
    }
    let mut body = manifest.to_string().into_bytes();
    if random.random_range(0..12) == 0 {
        let at = random.random_range(0..body.len());
        body[at] = random.random();
    }
    (target, (random.random_range(0..5) > 0).then_some(kind), body)
}

fn base(random: &mut StdRng, known: &Known) -> Value {
    let blob = json!({"mediaType": "application/vnd.oci.image.layer.v1.tar", "digest": known.blob, "size": 3});
    let child = json!({"mediaType": IMAGE, "digest": known.image, "size": 3});
    match random.random_range(0..4) {
        0 => json!({"schemaVersion": 2, "manifests": [child]}),
        1 => json!({"schemaVersion": 2}),
        _ => json!({"schemaVersion": 2, "config": descriptor("a/b", b"{}"), "layers": [blob]}),
    }
}

fn mutation(random: &mut StdRng, known: &Known) -> (&'static str, Value) {
    let blob = |media_type: &str, size: u64| json!({"mediaType": media_type, "digest": known.blob, "size": size});
    let unknown = |number: u32| descriptor("a/b", &number.to_be_bytes());
    let many = |count: u32| (0..count).map(unknown).collect::<Vec<_>>();
    match random.random_range(0..28_usize) {
        0 => ("layers", json!(many(2000))),
        1 => ("layers", json!([blob("", 0), blob("\u{0}", 0)])),
        2 => ("layers", json!([blob("a/b", u64::MAX)])),
        3 => ("layers", json!([blob("a/b", 3), blob("a/b", 4)])),
        4 => ("layers", json!([[], {}, null])),
        5 => ("layers", Value::Null),
        6 => ("manifests", json!(many(3))),
        7 => ("manifests", json!([blob(IMAGE, 3)])),
        8 => ("manifests", json!({"mediaType": IMAGE, "digest": known.image, "size": 1, "annotations": {"k": 1}})),
        9 => ("config", json!({"mediaType": "x".repeat(100_000), "digest": known.blob, "size": 3})),
        10 => ("config", json!({"mediaType": "a/b", "digest": known.image, "size": 3})),
        11 => ("config", Value::Null),
        12 => ("subject", json!({"mediaType": IMAGE, "digest": known.image, "size": u64::MAX})),
        13 => ("subject", unknown(7)),
        14 => ("subject", json!({"digest": "sha512:00"})),
        15 => ("annotations", json!({"long": "y".repeat(40_000), "\u{0}": "\u{10ffff}"})),
        16 => (
            "annotations",
            json!((0..3000).map(|number| (number.to_string(), json!("v"))).collect::<serde_json::Map<_, _>>()),
        ),
        17 => ("annotations", json!({"k": null})),
        18 => ("artifactType", json!("a/".to_owned() + &"b".repeat(127))),
        19 => ("artifactType", json!("not a type")),
        20 => ("artifactType", json!("")),
        21 => ("mediaType", json!("a/b\r\nX: y")),
        22 => ("schemaVersion", json!(1)),
        23 => ("schemaVersion", json!(-2)),
        24 => ("schemaVersion", json!("2")),
        25 => ("fsLayers", json!([])),
        26 => ("padding", json!("z".repeat(200_000))),
        _ => ("deep", (0..200).fold(json!(1), |inner, _| json!([inner]))),
    }
}
