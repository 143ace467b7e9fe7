//! `portolan image hold`, `holds` and `release`: protection of images from deletion.

use super::formatting::{counted, day, day_and_minute, now_ms, short_digest};
use super::image_query::{ImageQuery, ReferenceHost, check_host, interpret};
use super::paged_report::read_all;
use super::terminal::{print_line, print_report, render_table, table};
use crate::cli::{HoldArgs, HoldListArgs, ReleaseArgs};
use crate::client::{ClientError, NodeClient};
use portolan_api::endpoints::holds::{HOLD_IMAGES, LIST_HOLDS, RELEASE_IMAGE};
use portolan_config::text_file::read_text_from;
use portolan_oci::{Digest, ErrorCode, RepoName};
use portolan_process::error::{CommandError, UnfinishedDeletion};
use portolan_registry::{ActiveHold, HoldReport, HoldRequest, HoldsReport, ImageRef};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

/// The argument that stands for standard input.
const STDIN: &str = "-";
/// Number of images per request. The longest digests fill a body of 56 KiB, and a node accepts 64 KiB.
const IMAGES_PER_REQUEST: usize = 400;
/// Time limit for a request that searches all repositories.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

/// An image with the name under which the user knows it.
#[derive(Debug)]
struct HoldTarget {
    name: String,
    image: ImageRef,
    /// Another meaning of the name, in case the node does not know the first one.
    alternative: Option<ImageRef>,
}

/// The images to hold, each once.
#[derive(Debug, Default)]
struct HoldTargets {
    /// By their text.
    known: BTreeMap<String, HoldTarget>,
    /// Names that no image of this registry can have.
    unknown: BTreeSet<String>,
    /// The digests in lists, each with the names that have it.
    digests: BTreeMap<Digest, BTreeSet<String>>,
}

/// Holds images. Those on standard input may be of other registries.
///
/// # Errors
/// Fails if the node refuses the change or does not answer, if the client may not hold an image of this registry, or if
/// an image on the command line or all those on standard input are unknown.
pub async fn hold(args: &HoldArgs) -> Result<(), CommandError> {
    // With --password-stdin, this reads the first line of standard input. The names follow.
    let client = NodeClient::from_args(&args.query.server)?;
    let mut targets = HoldTargets::default();
    for name in &args.images {
        if name == STDIN {
            let names = read_text_from(io::stdin()).map_err(CommandError::file("standard input"))?;
            targets.add_all(&names, &client);
        } else {
            let mut query = ImageQuery::for_client(client.clone(), name)?;
            query.resolve_moment().await?;
            targets.add(name, query.into_meanings());
        }
    }
    if targets.known.is_empty() && targets.unknown.is_empty() {
        return Err(UnfinishedDeletion::NoImages.into());
    }
    let wanted = HoldRequest {
        name: args.name.clone(),
        images: Vec::new(),
        for_ms: args.length.map(Option::<u64>::from),
        reason: args.reason.clone(),
    };
    client.prepare_change().await?;
    let report = hold_images(&client, targets, &wanted).await?;
    let text = if args.query.json {
        serde_json::to_string(&report).map_err(io::Error::other)?
    } else {
        render(&report, now_ms())
    };
    print_line(&text)?;

    let may_skip = args.images.iter().all(|name| name == STDIN) && !report.images.is_empty();
    if !report.denied.is_empty() {
        Err(UnfinishedDeletion::HoldDenied(report.denied.len()).into())
    } else if may_skip || report.unknown.is_empty() {
        Ok(())
    } else {
        Err(UnfinishedDeletion::Hold(report.unknown.len()).into())
    }
}

/// Lists the current holds below a prefix.
///
/// # Errors
/// Fails if the node refuses the request or does not answer.
pub async fn list(args: &HoldListArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let report = read_all(&client, &LIST_HOLDS, &[("prefix", args.prefix.as_str())]).await?;
    Ok(print_report(&report, args.query.json, |report| render_list(report, now_ms()))?)
}

/// Ends a hold on an image.
///
/// # Errors
/// Fails if the node refuses the change or does not answer.
pub async fn release(args: &ReleaseArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::at_server(&args.image, &args.query.server)?;
    let release = async |client: &NodeClient, image: &ImageRef| {
        client.call(&RELEASE_IMAGE, &[("image", &image.to_string()), ("name", &args.name)]).await
    };
    let report = query.change(release).await?;
    let image = &query.image;
    let render = |report: &HoldReport| {
        if report.images.is_empty() {
            format!("{image} was not held as {}", report.name)
        } else {
            format!("{image} is not held as {} any more", report.name)
        }
    };
    Ok(print_report(&report, args.query.json, render)?)
}

impl HoldTargets {
    /// Adds the names in a list of any form. A name of another registry is unknown, unless its digest is known.
    fn add_all(&mut self, list: &str, client: &NodeClient) {
        let (host, _) = client.host();
        for name in names_in(list) {
            let end = name.rsplit('@').next().unwrap_or(name);
            // Some container runtimes print the id of an image without its algorithm.
            if let Ok(digest) = end.parse().or_else(|_| format!("sha256:{end}").parse()) {
                self.digests.entry(digest).or_default().insert(name.to_owned());
            }

            let Ok(may_omit_host) = check_host(name, client) else {
                self.unknown.insert(name.to_owned());
                continue;
            };
            match interpret(name, Some(&host)) {
                Ok((image, alternative)) => self.add(name, (image, alternative.filter(|_| may_omit_host))),
                Err(_) => {
                    self.unknown.insert(name.to_owned());
                }
            }
        }
    }

    fn add(&mut self, name: &str, (image, alternative): (ImageRef, Option<ImageRef>)) {
        self.known.insert(image.to_string(), HoldTarget { name: name.to_owned(), image, alternative });
    }
}

/// Splits a list at each character that cannot be part of a reference.
fn names_in(list: &str) -> impl Iterator<Item = &str> {
    let words = list.split(|letter: char| !letter.is_ascii_alphanumeric() && !"._-/:@[]".contains(letter));
    // Brackets belong only to the IPv6 address of a host.
    let words = words.flat_map(|word| {
        let has_address = word.contains("]:") || word.contains("]/");
        word.split(move |letter| !has_address && "[]".contains(letter))
    });
    // A label, such as the name of a pod, ends with a colon. Some container runtimes add a scheme.
    let names = words.filter(|word| !word.ends_with(':') && word.contains(char::is_alphanumeric));
    names.map(|name| name.split_once("://").map_or(name, |(_, name)| name))
}

/// Holds the images with these digests in all repositories, and returns the names whose digests the node knows.
async fn hold_digests(
    client: &NodeClient,
    digests: &BTreeMap<Digest, BTreeSet<String>>,
    wanted: &HoldRequest,
    report: &mut HoldReport,
) -> Result<BTreeSet<String>, CommandError> {
    let mut names = BTreeSet::new();
    for part in digests.keys().collect::<Vec<_>>().chunks(IMAGES_PER_REQUEST) {
        let wanted = HoldRequest { images: part.iter().map(ToString::to_string).collect(), ..wanted.clone() };
        let request = client.call(&HOLD_IMAGES, &[("everywhere", "true")]).body(&wanted).within(SEARCH_TIMEOUT);
        let held = match request.await {
            // A node of version 0.2 demands a repository, or a role on all of them.
            Err(ClientError::Refused { status, message, .. })
                if status == 403 || status == 400 && message.contains("prefix") =>
            {
                eprintln!(
                    "portolan: this node holds images only under their listed names; upgrade it to search by digest"
                );
                break;
            }
            held => held?.data,
        };
        let known = part.iter().filter(|digest| !held.unknown.contains(&digest.to_string()));
        names.extend(known.flat_map(|digest| digests[*digest].iter().cloned()));
        let denied = part.iter().filter(|digest| held.denied.contains(&digest.to_string()));
        report.denied.extend(denied.flat_map(|digest| digests[*digest].iter().cloned()));
        report.images.extend(held.images);
        report.until = held.until.into_iter().chain(report.until.take()).min();
    }
    Ok(names)
}

/// Holds images, with a request for each repository. If the node does not know an image, the other meaning of its name
/// is tried.
async fn hold_images(
    client: &NodeClient,
    HoldTargets { known, unknown, digests }: HoldTargets,
    wanted: &HoldRequest,
) -> Result<HoldReport, CommandError> {
    let mut report = HoldReport {
        name: wanted.name.clone(),
        images: Vec::new(),
        unknown: Vec::new(),
        missing: Vec::new(),
        denied: Vec::new(),
        until: None,
    };
    let held = hold_digests(client, &digests, wanted, &mut report).await?;
    report.unknown.extend(unknown.difference(&held).cloned());
    let mut remaining: Vec<HoldTarget> = known.into_values().filter(|target| !held.contains(&target.name)).collect();
    while !remaining.is_empty() {
        let mut repos: BTreeMap<RepoName, Vec<HoldTarget>> = BTreeMap::new();
        for target in std::mem::take(&mut remaining) {
            repos.entry(target.image.repo.clone()).or_default().push(target);
        }
        for (repo, mut targets) in repos {
            while !targets.is_empty() {
                let part = targets.split_off(targets.len().saturating_sub(IMAGES_PER_REQUEST));
                let unknown = hold_part(client, &repo, part, wanted, &mut report).await?;
                for HoldTarget { name, alternative, .. } in unknown {
                    match alternative {
                        Some(image) => remaining.push(HoldTarget { name, image, alternative: None }),
                        None => report.unknown.push(name),
                    }
                }
            }
        }
    }
    // Two names may mean the same image.
    report.images.sort_unstable();
    report.images.dedup();
    report.missing.retain(|name| report.unknown.contains(name));
    report.denied.sort_unstable();
    report.denied.dedup();
    report.denied.retain(|name| report.unknown.contains(name));
    Ok(report)
}

/// Holds images of one repository, and returns those that the node does not know or that the client may not hold.
async fn hold_part(
    client: &NodeClient,
    repo: &RepoName,
    targets: Vec<HoldTarget>,
    wanted: &HoldRequest,
    report: &mut HoldReport,
) -> Result<Vec<HoldTarget>, CommandError> {
    let images = targets.iter().map(|target| target.image.reference.to_string()).collect();
    let wanted = HoldRequest { images, ..wanted.clone() };
    match client.call(&HOLD_IMAGES, &[("prefix", repo.as_str())]).body(&wanted).await {
        Ok(held) => {
            report.images.extend(held.data.images);
            report.until = held.data.until.into_iter().chain(report.until.take()).min();
            let missing =
                targets.iter().filter(|target| held.data.missing.contains(&target.image.reference.to_string()));
            report.missing.extend(missing.map(|target| target.name.clone()));
            let unknown = held.data.unknown;
            let is_unknown = |target: &HoldTarget| unknown.contains(&target.image.reference.to_string());
            Ok(targets.into_iter().filter(is_unknown).collect())
        }
        Err(error) if is_of_others(&error) => {
            // The node does not reveal whether it has these images. Only the host in a name says that it should.
            let is_own = |name: &&String| matches!(ReferenceHost::of(name, client), ReferenceHost::Server { .. });
            report.denied.extend(targets.iter().map(|target| &target.name).filter(is_own).cloned());
            Ok(targets)
        }
        Err(error) => Err(error.into()),
    }
}

/// Whether the repository is unknown or belongs to somebody else. A node of an older version does not know holds.
fn is_of_others(error: &ClientError) -> bool {
    error.is_unknown_or_hidden() && !error.has_code(ErrorCode::Unsupported)
}

fn render(report: &HoldReport, now_ms: u64) -> String {
    let images = |images: &[String]| counted(images.len() as u64, "image");
    let until = report.until.as_ref().map_or_else(String::new, |until| format!(" until {}", day(until, now_ms)));
    let mut text = format!("held     {}{until}", images(&report.images));
    if let Some(first) = report.unknown.first() {
        let unknown = images(&report.unknown);
        let reason = "not in this registry, or you have no right to hold them";
        text.push_str(&format!("\nunknown  {unknown}, such as {first}: {reason}"));
    }
    for name in &report.missing {
        text.push_str(&format!("\nmissing  {name}: its repository is here, but not the image"));
    }
    for name in &report.denied {
        text.push_str(&format!("\ndenied   {name}: you lack the role maintainer on its repository"));
    }
    text
}

fn render_list(report: &HoldsReport, now_ms: u64) -> String {
    if report.holds.is_empty() {
        return "no holds".to_owned();
    }
    let mut rows = table(&["IMAGE", "HOLD", "UNTIL", "BY", "REASON"]);
    for ActiveHold { image, tag, name, reason, by, until, .. } in &report.holds {
        let repo = image.split('@').next().unwrap_or_default();
        rows.add_row([
            tag.as_ref().map_or_else(|| short_digest(image).to_owned(), |tag| format!("{repo}:{tag}")),
            name.clone(),
            until.as_ref().map_or_else(|| "-".to_owned(), |until| day_and_minute(until, now_ms)),
            by.clone(),
            reason.clone(),
        ]);
    }
    render_table(&rows)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{HoldRequest, HoldTargets, hold_images, render, render_list};
    use crate::client::NodeClient;
    use crate::commands::retention::tests::NOW_MS;
    use crate::fake_node::{ReceivedRequest, error_body, serve};
    use portolan_oci::Digest;
    use serde_json::{Value, json};

    /// A node with the repository `team/app`, whose tag `v1` exists. The client may not hold images in `secret`.
    fn node(request: &ReceivedRequest) -> (u16, String) {
        let body: Value = request.body.parse().unwrap();
        assert_eq!((&body["name"], &body["for_ms"]), (&json!("prod-eu"), &json!(604_800_000)));
        match request.line.as_str() {
            "POST /api/v1/holds?prefix=team/app" => {
                let images: Vec<String> = serde_json::from_value(body["images"].clone()).unwrap();
                let (known, unknown): (Vec<_>, Vec<_>) = images.into_iter().partition(|image| image == "v1");
                let known: Vec<String> = known.iter().map(|tag| format!("team/app:{tag}")).collect();
                let until = "2026-12-25T12:00:00.000Z";
                let report =
                    json!({"name": "prod-eu", "images": known, "unknown": unknown, "missing": unknown, "until": until});
                (200, report.to_string())
            }
            "POST /api/v1/holds?everywhere=true" => {
                let image = format!("prod/app@{}", body["images"][0].as_str().unwrap());
                (200, json!({"name": "prod-eu", "images": [image], "unknown": []}).to_string())
            }
            "POST /api/v1/holds?prefix=secret" => (403, error_body("DENIED", "you lack the role maintainer")),
            "POST /api/v1/holds?prefix=broken" => (500, error_body("UNKNOWN", "internal error")),
            _ => (404, error_body("NAME_UNKNOWN", "repository not found")),
        }
    }

    fn request() -> HoldRequest {
        HoldRequest {
            name: "prod-eu".to_owned(),
            images: Vec::new(),
            for_ms: Some(Some(604_800_000)),
            reason: String::new(),
        }
    }

    async fn held(names: &str) -> Result<(Vec<String>, Vec<String>, String), String> {
        let client = NodeClient::new(&serve(node)).unwrap();
        let mut targets = HoldTargets::default();
        targets.add_all(names, &client);
        let report = hold_images(&client, targets, &request()).await.map_err(|error| error.to_string())?;
        let text = render(&report, NOW_MS);
        Ok((report.images, report.unknown, text))
    }

    #[tokio::test]
    async fn images_of_other_registries_and_repositories_are_skipped() {
        let names = "docker-pullable://registry.example.org/team/app:v1 registry.example.org/team/app:v1\n\
                     team/app:v1 team/app:gone secret:v1 docker.io/library/nginx:1 Invalid/Name ";
        let (images, mut unknown, text) = held(names).await.unwrap();
        unknown.sort_unstable();
        assert_eq!(images, ["team/app:v1"]);
        assert_eq!(unknown, ["Invalid/Name", "docker.io/library/nginx:1", "secret:v1", "team/app:gone"]);
        let want = "held     1 image until 25 Dec\n\
                    unknown  4 images, such as Invalid/Name: not in this registry, or you have no right to hold them\n\
                    missing  team/app:gone: its repository is here, but not the image";
        assert_eq!(text, want);
    }

    #[tokio::test]
    async fn an_image_of_this_registry_is_denied_without_the_role() {
        let client = NodeClient::new(&serve(node)).unwrap();
        let (host, port) = client.host();
        let own = format!("{host}:{port}/secret:v1");
        let mut targets = HoldTargets::default();
        targets.add_all(&format!("{own} team/app:v1 docker.io/library/nginx:1"), &client);

        let report = hold_images(&client, targets, &request()).await.unwrap();
        assert_eq!((report.images, report.denied), (vec!["team/app:v1".to_owned()], vec![own]));
    }

    #[test]
    fn a_hold_is_listed_with_its_end_its_author_and_its_reason() {
        let image = format!("team/app@{}", Digest::sha256_of(b"x"));
        let hold = |tag: Option<&str>, until: Option<&str>, reason: &str| {
            json!({"image": image, "tag": tag, "name": "prod-eu", "reason": reason, "by": "mona",
                "held_at": "2026-12-18T12:00:00.000Z", "until": until})
        };
        let holds = [hold(Some("v1"), Some("2026-12-25T12:00:00.000Z"), ""), hold(None, None, "case 7")];
        let text = render_list(&serde_json::from_value(json!({"holds": holds, "next": null})).unwrap(), NOW_MS);
        let want = format!(
            "
 IMAGE                         HOLD     UNTIL             BY    REASON
 team/app:v1                   prod-eu  25 Dec 12:00 UTC  mona
 {}  prod-eu  -                 mona  case 7",
            &image[..image.len() - 52]
        );
        assert_eq!(text.lines().map(str::trim_end).fold(String::new(), |all, line| all + "\n" + line), want);
        let none = render_list(&serde_json::from_value(json!({"holds": [], "next": null})).unwrap(), NOW_MS);
        assert_eq!(none, "no holds");
    }

    #[tokio::test]
    async fn a_failure_of_the_node_is_no_unknown_image() {
        let error = held("team/app:v1 broken:v1").await.unwrap_err();
        assert!(error.contains("internal error") && error.contains("retrying is safe"), "{error}");
    }

    #[test]
    fn lists_are_split_at_everything_that_no_reference_has() {
        for list in [
            "a:1,b:2",
            "web-1:\ta:1, b:2, \r\n",
            "[\"a:1\",\"b:2\"]",
            "[a:1][b:2]",
            "- image: 'a:1'\n- image: b:2",
            "| a:1 | cri-o://b:2;",
        ] {
            assert_eq!(super::names_in(list).collect::<Vec<_>>(), ["a:1", "b:2"], "{list}");
        }
        assert_eq!(super::names_in("[::1]:5000/a:1,").collect::<Vec<_>>(), ["[::1]:5000/a:1"]);
    }

    #[tokio::test]
    async fn the_digest_decides_whatever_name_precedes_it() {
        let digest = Digest::sha256_of(b"x");
        for name in [format!("other.example.org/Staging/app:v1@{digest}"), digest.to_string(), digest.hex().to_string()]
        {
            let (images, unknown, _) = held(&name).await.unwrap();
            assert_eq!((images, unknown), (vec![format!("prod/app@{digest}")], Vec::new()), "{name}");
        }
    }
}
