//! Replays the inputs that the fuzz targets in `node/oci/fuzz` have found. `node/config` replays those of the
//! target `config`, `node/auth` those of `credentials`, `node/trust` those of `join_token`, and `node/pem` its own.

#[path = "../../fuzz/properties/content_range.rs"]
mod content_range;
#[path = "../../fuzz/properties/corpus.rs"]
mod corpus;
#[path = "../../fuzz/properties/digest.rs"]
mod digest;
#[path = "../../fuzz/properties/json.rs"]
mod json;
#[path = "../../fuzz/properties/manifest.rs"]
mod manifest;
#[path = "../../fuzz/properties/range.rs"]
mod range;
#[path = "../../fuzz/properties/reference.rs"]
mod reference;
#[path = "../../fuzz/properties/refusal.rs"]
mod refusal;

use std::collections::BTreeSet;
use std::path::Path;

const FUZZ: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz");

/// Checks the properties of a target with one input.
type Check = fn(&[u8]);

/// Targets whose inputs are replayed here.
const TARGETS: [(&str, Check); 5] = [
    ("content_range", content_range::check),
    ("digest", digest::check),
    ("manifest", manifest::check),
    ("range", range::check),
    ("reference", reference::check),
];

#[test]
fn stored_fuzz_inputs_satisfy_all_properties() {
    for (target, check) in TARGETS {
        corpus::replay(Path::new(FUZZ), target, check);
    }
}

#[test]
fn every_fuzz_target_has_a_replay_test() {
    let folder = std::fs::read_dir(Path::new(FUZZ).join("fuzz_targets")).unwrap();
    let targets: BTreeSet<String> =
        folder.map(|entry| entry.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned()).collect();
    let replayed: BTreeSet<String> = TARGETS
        .iter()
        .map(|(target, _)| *target)
        .chain(["bucket", "cipher", "config", "credentials", "join_token", "notation", "pem", "scan", "signature"])
        .chain(["delta_blob", "delta_segment"])
        .map(str::to_owned)
        .collect();
    assert_eq!(targets, replayed);
}

#[test]
#[should_panic(expected = "has no corpus")]
fn a_target_without_a_corpus_fails() {
    corpus::replay(Path::new(FUZZ), "none", |_| {});
}

#[test]
fn the_independent_parser_accepts_only_json() {
    use json::{Json, JsonError, read};
    let text = |text: &str| Json::Text(text.to_owned());
    let number = |digits: &str| Json::Number(digits.to_owned());
    let cases = [
        (" null ", Ok(Json::Null)),
        ("-0.5e+7", Ok(number("-0.5e+7"))),
        (r#""a\u00e9\n\ud83d\ude00\ud800""#, Ok(text("aé\n😀\u{fffd}"))),
        (
            r#"{"a":[1,true],"a":{}}"#,
            Ok(Json::Object(vec![
                ("a".to_owned(), Json::List(vec![number("1"), Json::Bool(true)])),
                ("a".to_owned(), Json::Object(Vec::new())),
            ])),
        ),
        ("", Err(JsonError::Malformed)),
        ("01", Err(JsonError::Malformed)),
        ("1.", Err(JsonError::Malformed)),
        ("[1,]", Err(JsonError::Malformed)),
        ("{a:1}", Err(JsonError::Malformed)),
        ("\"\n\"", Err(JsonError::Malformed)),
        ("null null", Err(JsonError::Malformed)),
        ("nul", Err(JsonError::Malformed)),
        ("\u{a0}1", Err(JsonError::Malformed)),
    ];
    for (input, want) in cases {
        assert_eq!(read(input.as_bytes()), want, "{input}");
    }
    assert_eq!(read(&b"[".repeat(1000)), Err(JsonError::TooDeep));
    assert_eq!(read(b"\"\xff\""), Err(JsonError::Malformed));
}
