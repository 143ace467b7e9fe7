//! Runs the two conformance suites with all categories, and parses the result of each case.

use portolan_test_kit::Result;
use portolan_test_kit::balancer::REQUEST_HEADER;
use serde::Deserialize;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::process::Command;

/// Time limit for a suite, including kills of nodes.
const WITHIN: Duration = Duration::from_secs(400);

/// Cases of v1.1.1 that the suite itself skips, because each has a counterpart that runs.
const COUNTERPARTS: [&str; 4] = [
    // With OCI_TAG_NAME and OCI_TAG_LIST, the suite uses existing content; without them it pushes the content.
    "Get tag name from environment",
    "Populate registry with test tags (no push)",
    // Alternatives to a mount that returns 201.
    "Cross-mounting of nonexistent blob should yield session id",
    // OCI_AUTOMATIC_CROSSMOUNT=0.
    "Cross-mounting without from, and automatic content discovery disabled should return a 202",
];

/// The options of the main branch, with the prefix `OCI_`.
const MAIN_SWITCHES: [&str; 30] = [
    "API_PING",
    "API_PULL",
    "API_PUSH",
    "API_BLOBS_ATOMIC",
    "API_BLOBS_DELETE",
    "API_BLOBS_DIGEST_HEADER",
    "API_BLOBS_MOUNT_ANONYMOUS",
    "API_BLOBS_UPLOAD_CANCEL",
    "API_MANIFESTS_ATOMIC",
    "API_MANIFESTS_DELETE",
    "API_MANIFESTS_DIGEST_HEADER",
    "API_MANIFESTS_TAG_PARAM",
    "API_TAGS_ATOMIC",
    "API_TAGS_DELETE",
    "API_TAGS_LIST",
    "API_REFERRER",
    "DATA_IMAGE",
    "DATA_INDEX",
    "DATA_INDEX_LIST",
    "DATA_ARTIFACT",
    "DATA_SUBJECT",
    "DATA_SUBJECT_MISSING",
    "DATA_ARTIFACT_LIST",
    "DATA_SUBJECT_LIST",
    "DATA_DATA_FIELD",
    "DATA_NONDISTRIBUTABLE",
    "DATA_CUSTOM_FIELDS",
    "DATA_NO_LAYERS",
    "DATA_EMPTY_BLOB",
    "DATA_SHA512",
];

/// A suite of the OCI distribution-spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suite {
    /// Release v1.1.1.
    Release,
    /// The main branch, with `OCI_VERSION=dev`.
    Main,
}

/// The result of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// The suite got a response that the specification allows for a missing optional feature.
    Unsupported,
    /// Skipped, because its counterpart ran.
    Counterpart,
}

/// Selects the requests of a case in the log of the load balancer.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    /// Requests with these ids.
    pub(crate) ids: Vec<String>,
    /// Requests within this interval, in milliseconds since 1970, that belong to no other case. v1.1.1 does not report
    /// a response with an incomplete body, and reports only the last of two cases with the same name.
    pub(crate) within: Option<(i64, i64)>,
    /// Method and target of requests that got no response, and thus no id: the load balancer closes the connection of a
    /// client that was still sending when the node failed.
    pub(crate) unanswered: Vec<(String, String)>,
}

/// A case of a suite.
#[derive(Clone, Debug)]
pub(crate) struct Case {
    pub(crate) name: String,
    /// Earlier cases of the same group are its prerequisites.
    pub(crate) group: String,
    pub(crate) outcome: Outcome,
    pub(crate) detail: String,
    pub(crate) requests: Requests,
}

impl Suite {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Release => "v1.1.1",
            Self::Main => "main",
        }
    }

    /// Minimum number of cases in a complete run.
    pub(crate) fn min_cases(self) -> usize {
        match self {
            Self::Release => 79,
            Self::Main => 793,
        }
    }

    /// The program that `deploy/conformance.sh` has built or selected. Prints that the test is skipped if there is
    /// none.
    pub(crate) fn program(self, test: &str) -> Option<PathBuf> {
        let (variable, file) = match self {
            Self::Release => ("CONFORMANCE_RELEASE", "conformance-v1.1.1"),
            Self::Main => ("CONFORMANCE_MAIN", "conformance-main"),
        };
        let built = || Some(Path::new(&std::env::var_os("HOME")?).join(".cache/portolan/tools").join(file));
        let program = std::env::var_os(variable).map(PathBuf::from).or_else(built).filter(|path| path.is_file());
        if program.is_none() {
            let reason = "the module proxy does not offer it, or Go is missing: see deploy/conformance.sh";
            eprintln!("skipped: {test} (no conformance suite {} here: {reason})", self.name());
        }
        program
    }

    /// Runs the suite against a registry, in repositories with the prefix `repo`, and writes its reports to `folder`.
    /// It deletes manifests either before or after blobs, because each order leads to different responses.
    pub(crate) async fn run(
        self,
        program: &Path,
        registry: &str,
        repo: &str,
        manifests_first: bool,
        folder: &Path,
    ) -> Result<Vec<Case>> {
        std::fs::create_dir_all(folder)?;
        let mut command = Command::new(program);
        for (variable, _) in std::env::vars_os() {
            if variable.to_string_lossy().starts_with("OCI_") {
                command.env_remove(variable);
            }
        }
        match self {
            Self::Release => release(&mut command, registry, repo, manifests_first, folder),
            Self::Main => main_branch(&mut command, registry, repo, folder),
        }
        let output = std::fs::File::create(folder.join("output.txt"))?;
        command.current_dir(folder).stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output);
        let status = tokio::time::timeout(WITHIN, command.kill_on_drop(true).status())
            .await
            .map_err(|_| format!("the suite {} is not done after {WITHIN:?}", self.name()))??;
        let cases = match self {
            Self::Release => release_cases(folder),
            Self::Main => main_cases(folder),
        };
        cases.map_err(|error| format!("suite {} ({status}), {}: {error}", self.name(), folder.display()).into())
    }
}

fn release(command: &mut Command, registry: &str, repo: &str, manifests_first: bool, folder: &Path) {
    command.arg("--ginkgo.no-color").arg(format!("--ginkgo.json-report={}", folder.join("report.json").display()));
    command
        .env("OCI_ROOT_URL", format!("http://{registry}"))
        .env("OCI_NAMESPACE", format!("{repo}/one"))
        .env("OCI_CROSSMOUNT_NAMESPACE", format!("{repo}/other"))
        .env("OCI_AUTOMATIC_CROSSMOUNT", "1")
        .env("OCI_HIDE_SKIPPED_WORKFLOWS", "0")
        .env("OCI_DELETE_MANIFEST_BEFORE_BLOBS", if manifests_first { "1" } else { "0" })
        .env("OCI_REPORT_DIR", folder)
        // Times in the report are in UTC and end with Z.
        .env("TZ", "UTC");
    for category in ["PULL", "PUSH", "CONTENT_DISCOVERY", "CONTENT_MANAGEMENT"] {
        command.env(format!("OCI_TEST_{category}"), "1");
    }
}

fn main_branch(command: &mut Command, registry: &str, repo: &str, folder: &Path) {
    command
        .env("OCI_VERSION", "dev")
        .env("OCI_TLS", "disabled")
        .env("OCI_REGISTRY", registry)
        .env("OCI_REPO1", format!("{repo}/one"))
        .env("OCI_REPO2", format!("{repo}/other"))
        .env("OCI_RESULTS_DIR", folder)
        .env("OCI_DATA_SPARSE", "false");
    for switch in MAIN_SWITCHES {
        command.env(format!("OCI_{switch}"), "true");
    }
}

/// The report of Ginkgo.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    spec_reports: Vec<Spec>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Spec {
    container_hierarchy_texts: Option<Vec<String>>,
    leaf_node_type: String,
    leaf_node_text: String,
    leaf_node_location: Location,
    state: String,
    start_time: String,
    end_time: String,
    failure: Option<Failure>,
}

/// A line in the source of the suite.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Location {
    file_name: String,
    line_number: usize,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Failure {
    message: String,
}

fn release_cases(folder: &Path) -> Result<Vec<Case>> {
    let reports: Vec<Report> = serde_json::from_slice(&std::fs::read(folder.join("report.json"))?)?;
    let page = std::fs::read(folder.join("report.html"))?;
    let mut request_ids = request_ids_by_case(&String::from_utf8_lossy(&page));
    let mut cases = Vec::new();
    // Ginkgo also lists its own report generation as a case.
    let specs = reports.into_iter().flat_map(|report| report.spec_reports).filter(|spec| spec.leaf_node_type == "It");
    let specs: Vec<Spec> = specs.collect();
    let mut unsupported = unsupported_by_case(&std::fs::read_to_string(folder.join("output.txt"))?, &specs)?;
    let starts: Vec<i64> = specs.iter().map(|spec| epoch_ms(&spec.start_time)).collect::<Result<_>>()?;
    for (number, spec) in specs.into_iter().enumerate() {
        // Until the start of the next case, because the clock of the load balancer may be slightly behind.
        let end = starts.get(number + 1).copied().unwrap_or(0).max(epoch_ms(&spec.end_time)?);
        let warning = unsupported.remove(&number);
        let outcome = match spec.state.as_str() {
            "passed" if warning.is_some() => Outcome::Unsupported,
            "passed" => Outcome::Passed,
            "skipped" if COUNTERPARTS.contains(&spec.leaf_node_text.as_str()) => Outcome::Counterpart,
            "skipped" => Outcome::Unsupported,
            _ => Outcome::Failed,
        };
        let containers = spec.container_hierarchy_texts.unwrap_or_default();
        cases.push(Case {
            name: format!("{}/{}", containers.join("/"), spec.leaf_node_text),
            // The workflow: its setup pushes the content for the other cases.
            group: containers.get(1).cloned().unwrap_or_default(),
            outcome,
            detail: spec.failure.map(|failure| failure.message).or(warning).unwrap_or_default(),
            requests: Requests {
                ids: request_ids.remove(&number).unwrap_or_default(),
                within: Some((starts[number], end)),
                unanswered: Vec::new(),
            },
        });
    }
    Ok(cases)
}

/// Missing features that v1.1.1 only prints, as `WARNING: ... is not supported` followed by `FILE:LINE`. The key is the
/// position of the case with this line: the last one that starts before it.
fn unsupported_by_case(output: &str, specs: &[Spec]) -> Result<HashMap<usize, String>> {
    let mut unsupported = HashMap::new();
    let mut lines = output.lines().map(str::trim);
    while let Some(warning) = lines.by_ref().find(|line| line.contains("is not supported")) {
        let location = lines.by_ref().find_map(|line| line.rsplit_once(':').filter(|(file, _)| file.ends_with(".go")));
        let (file, line) = location.ok_or_else(|| format!("no location after: {warning}"))?;
        let line: usize = line.parse()?;
        let starts_before =
            |spec: &Spec| spec.leaf_node_location.file_name == file && spec.leaf_node_location.line_number <= line;
        let before = specs.iter().enumerate().filter(|(_, spec)| starts_before(spec));
        let last = before.max_by_key(|(_, spec)| spec.leaf_node_location.line_number);
        let (number, _) = last.ok_or_else(|| format!("no case has line {line} of {file}: {warning}"))?;
        unsupported.insert(number, warning.to_owned());
    }
    Ok(unsupported)
}

/// Request ids on the HTML page of v1.1.1, by the position of the case in the order of execution. If two cases below
/// the same heading have the same name, the page has only the second one.
fn request_ids_by_case(page: &str) -> HashMap<usize, Vec<String>> {
    let boxes = page.split("<div id=\"output-box-").skip(1).filter_map(|rest| rest.split_once('"'));
    let numbered = boxes.filter_map(|(number, output)| Some((number.parse().ok()?, output)));
    let mark = format!("{REQUEST_HEADER}: ");
    let ids =
        |output: &str| output.lines().filter_map(|line| Some(line.trim().strip_prefix(&mark)?.to_owned())).collect();
    numbered.map(|(number, output)| (number, ids(output))).collect()
}

/// Converts `2026-11-21T14:24:31.340483123Z` to milliseconds since 1970.
fn epoch_ms(time: &str) -> Result<i64> {
    let number = |range: std::ops::Range<usize>| -> Option<i64> { time.get(range)?.parse().ok() };
    let parse = || {
        let (year, month, day) = (number(0..4)?, number(5..7)?, number(8..10)?);
        let (hour, minute, second) = (number(11..13)?, number(14..16)?, number(17..19)?);
        let fraction = time.get(19..)?.strip_suffix('Z')?;
        let ms: i64 = format!("{:0<3}", fraction.trim_start_matches('.')).get(..3)?.parse().ok()?;
        // Counts years from March, so that the leap day is the last day of a year.
        let (year, month) = if month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
        let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day - 719_469;
        Some((((days * 24 + hour) * 60 + minute) * 60 + second) * 1000 + ms)
    };
    parse().ok_or_else(|| format!("invalid time {time}").into())
}

fn main_cases(folder: &Path) -> Result<Vec<Case>> {
    let text = std::fs::read_to_string(folder.join("junit.xml"))?;
    let document = roxmltree::Document::parse(&text)?;
    let cases = document.descendants().filter(|node| node.has_tag_name("testcase"));
    Ok(cases.map(main_case).collect())
}

fn main_case(node: roxmltree::Node<'_, '_>) -> Case {
    let text = |tag| node.children().find(|child| child.has_tag_name(tag)).and_then(|child| child.text());
    let name = node.attribute("name").unwrap_or_default().to_owned();
    Case {
        // `OCI Conformance Test/GROUP/...`: each group creates its own content.
        group: name.split('/').nth(1).unwrap_or_default().to_owned(),
        name,
        outcome: match node.attribute("status") {
            Some("passed") => Outcome::Passed,
            Some("skipped") => Outcome::Unsupported,
            _ => Outcome::Failed,
        },
        detail: text("system-out").unwrap_or_default().to_owned(),
        requests: main_requests(text("system-err").unwrap_or_default()),
    }
}

/// The requests in the output of a case of the main branch. It has the method, the URL and each header on a line of its
/// own, the values of headers in brackets.
fn main_requests(output: &str) -> Requests {
    let mark = format!("{REQUEST_HEADER}: [");
    let mut requests = Requests::default();
    let (mut method, mut target) = ("", "");
    for line in output.lines().map(str::trim) {
        if let Some(id) = line.strip_prefix(&mark) {
            requests.ids.push(id.trim_end_matches(']').to_owned());
        } else if let Some(named) = line.strip_prefix("Method: ") {
            method = named;
        } else if let Some(url) = line.strip_prefix("URL: http://") {
            target = url.find('/').map_or("/", |path| &url[path..]);
        } else if line == "~~~ Error ~~~" {
            requests.unanswered.push((method.to_owned(), target.to_owned()));
        }
    }
    requests
}

/// Features that the main branch reports neither as passed nor as disabled.
pub(crate) fn unsupported_features(folder: &Path) -> Result<Vec<String>> {
    let results: serde_yaml_ng::Value =
        serde_yaml_ng::from_str(&std::fs::read_to_string(folder.join("results.yaml"))?)?;
    let mut found = Vec::new();
    for table in ["apis", "data"] {
        let features = results.get(table).and_then(serde_yaml_ng::Value::as_mapping).ok_or("no table of features")?;
        for (feature, status) in features {
            let (feature, status) = (feature.as_str().unwrap_or_default(), status.as_str().unwrap_or_default());
            // Sparse manifests refer to layers that were never pushed, and Portolan refuses them.
            if status != "Pass" && feature != "Sparse Manifests" {
                found.push(format!("{table}: {feature}: {status}"));
            }
        }
    }
    Ok(found)
}

#[test]
fn report_times_are_converted_to_milliseconds() -> Result<()> {
    for (time, want) in [
        ("1970-01-01T00:00:00Z", 0),
        ("2024-02-29T12:30:15.5Z", 1_709_209_815_500),
        ("2026-11-21T14:24:31.340483123Z", 1_795_271_071_340),
    ] {
        assert_eq!(epoch_ms(time)?, want, "{time}");
    }
    assert!(epoch_ms("2026-11-21T14:24:31.34+01:00").is_err());
    Ok(())
}

#[test]
fn main_branch_cases_report_the_ids_of_their_requests() {
    let request = "~~~ REQUEST ~~~\nMethod: PUT\nURL: http://127.0.0.1:5000/v2/a/manifests/b?tag=c\nHeaders:\n";
    let output =
        format!("{request}  X-Balancer-Request: [6ba7-1]\n  Date: [x]\n{request}  X-Balancer-Request: [6ba7-2]\n");
    let requests = main_requests(&output);
    assert_eq!((requests.ids, requests.unanswered.len()), (vec!["6ba7-1".to_owned(), "6ba7-2".to_owned()], 0));
    let requests = main_requests(&format!("{output}{request}--- Truncated body ---\n~~~ Error ~~~\nEOF\n"));
    assert_eq!(requests.unanswered, [("PUT".to_owned(), "/v2/a/manifests/b?tag=c".to_owned())]);
}

#[test]
fn release_request_ids_belong_to_the_case_at_the_same_position() {
    let page = "<div id=\"output-box-7-button\" class=\"toggle\">+</div>\n<div id=\"output-box-7\" style=\"\">\n\
                \tX-Balancer-Request: 6ba7-1\n\tX-Balancer-Request: 6ba7-2\n</div>\n<div id=\"output-box-8\">none</div>";
    let found = request_ids_by_case(page);
    assert_eq!(found.len(), 2);
    assert_eq!((found[&7].as_slice(), found[&8].len()), (["6ba7-1".to_owned(), "6ba7-2".to_owned()].as_slice(), 0));
}

#[test]
fn an_unsupported_feature_belongs_to_the_case_that_prints_it() -> Result<()> {
    let spec = |file: &str, line: usize| Spec {
        container_hierarchy_texts: None,
        leaf_node_type: "It".to_owned(),
        leaf_node_text: String::new(),
        leaf_node_location: Location { file_name: file.to_owned(), line_number: line },
        state: "passed".to_owned(),
        start_time: String::new(),
        end_time: String::new(),
        failure: None,
    };
    let specs = [spec("m/01.go", 300), spec("m/02.go", 354), spec("m/02.go", 380), spec("m/02.go", 340)];
    let output = "\u{2022}S\u{2022}\n  WARNING: no layers is not supported\n\n  m/02.go:368\n\u{2022}\n";
    let found = unsupported_by_case(output, &specs)?;
    assert_eq!(found.into_iter().collect::<Vec<_>>(), [(1, "WARNING: no layers is not supported".to_owned())]);
    assert!(unsupported_by_case("x is not supported\nm/03.go:1\n", &specs).is_err(), "no case has this line");
    assert!(unsupported_by_case("x is not supported\n", &specs).is_err(), "the output has no location");
    assert!(unsupported_by_case("SUCCESS! 75 passed\n", &specs)?.is_empty());
    Ok(())
}
