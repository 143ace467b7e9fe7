//! `portolan dr drill`: lets a region fail on purpose, and measures what clients in the others notice.
//!
//! `site` finds the nodes that answer meanwhile. `probes` pushes and pulls through them, with the client in `probe`,
//! and `record` evaluates that. `return_watch` waits for the region, and `result` has the report.
//!
//! The cluster carries out the drill alone. This command only measures, so its end has no effect on the nodes.

mod dependence;
mod error;
mod probe;
mod probes;
mod record;
mod result;
mod return_watch;
mod site;

use error::DrillError;
use futures::future::join_all;
use futures::{StreamExt, stream};
use http::StatusCode;
use portolan_api::endpoints::drill::START_DRILL;
use portolan_api::endpoints::rpo::READ_RPO;
use portolan_cli::cli::DrillArgs;
use portolan_cli::client::NodeClient;
use portolan_cli::commands::formatting::{counted, milliseconds, minute, now_ms};
use portolan_cli::commands::live::ExitSignals;
use portolan_cli::commands::terminal::{ask, print_line};
use portolan_process::error::CommandError;
use portolan_registry::{DrillReport, DrillRequest, RegionRpo};
use portolan_units::rounded;
use portolan_units::time::parse_moment;
use probe::{ProbeError, ProbeImage};
use probes::ProbePlan;
use record::{Period, ProbeHistory};
use result::{DrillClock, DrillResult, FailedImage, Interruption, MissingData, ReturnedNode};
use return_watch::ReturnWatch;
use site::DrillSite;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use ulid::Ulid;

/// Prefix of the repositories for the pushes.
const REPOS: &str = "portolan-drill/";
/// Maximum number of images whose pulls are tested.
const IMAGES: usize = 100;
/// Time before the drill in which the probes show that they work.
const WARM_UP: Duration = Duration::from_secs(3);
/// Shortest time that the nodes get for their return. Otherwise they get as long as the drill lasts.
const RETURN_WITHIN: Duration = Duration::from_secs(300);
/// Interval between two requests for the status.
const INTERVAL: Duration = Duration::from_secs(1);
/// Number of concurrent requests before and after the drill.
const CONCURRENT: usize = 16;
/// Number of attempts to read a push before it counts as lost.
const ATTEMPTS: u32 = 5;
/// Time limit for the removal of the images after Ctrl-C.
const REMOVAL_WITHIN: Duration = Duration::from_secs(10);

/// Rehearses the failure of a region.
///
/// # Errors
/// Fails if the user does not confirm it, the cluster refuses, an acknowledged push is lost, or the nodes of the region
/// do not return in time.
pub(crate) async fn run(args: &DrillArgs) -> Result<(), CommandError> {
    let client = NodeClient::from_args(&args.query.server)?;
    let site = DrillSite::survey(&client, &args.region).await?;
    if !args.yes {
        approve(&description(args, &site, only_in(&client, &args.region).await?.as_ref()), &args.region)?;
    }
    // Before any pull, because a pull leaves copies in other regions.
    let exposed = only_in(&client, &args.region).await?;
    let refused_prefixes = dependence::prefixes_needing(&client, &args.region).await?;
    let (plan, excluded_images) = Box::pin(prepare(&site, exposed.as_ref())).await?;
    let (clock, stop) = (Instant::now(), CancellationToken::new());
    let probing = join_all(site.regions.iter().map(|region| Box::pin(region.probe_until(&plan, clock, &stop))));
    let conducting = async {
        let conducted = conduct(args, &client, &site, clock).await;
        stop.cancel();
        conducted
    };
    let (histories, conducted) = tokio::join!(probing, Box::pin(conducting));
    let removal = remove_images(&site, &plan, &histories);
    let mut conducted = match conducted {
        Ok(conducted) if !conducted.is_stopped => conducted,
        other => {
            // The rest stays, which does no harm.
            let _ = timeout(REMOVAL_WITHIN, removal).await;
            return Err(stopped(&other?.drill).into());
        }
    };
    let checks = async { (lost_pushes(&site, &plan.repo, &histories).await, removal.await) };
    let (pushes, problem) = tokio::select! {
        results = checks => results,
        () = conducted.signals.any() => return Err(stopped(&conducted.drill).into()),
    };
    if let Some(error) = problem {
        eprintln!("warning: some images of the drill stay in {}: {error}", plan.repo);
    }
    let result = summarize(site, conducted, &histories, pushes);
    finish(args, &DrillResult { tested_images: plan.images.len(), excluded_images, refused_prefixes, ..result })
}

/// The error after Ctrl-C.
fn stopped(drill: &DrillReport) -> DrillError {
    let region = drill.region.clone().unwrap_or_default();
    DrillError::Stopped { region, ends_at: minute(drill.ends_at.as_deref().unwrap_or_default()) }
}

/// Prints the result, and writes the report.
fn finish(args: &DrillArgs, result: &DrillResult) -> Result<(), CommandError> {
    let page = result.to_markdown();
    // Nobody repeats a drill because of a full disk, so the other output follows in any case.
    let written = args.report.as_ref().map(|path| std::fs::write(path, &page).map_err(CommandError::file(path)));
    print_line(&if args.query.json {
        serde_json::to_string(result).map_err(io::Error::other)?
    } else {
        page.trim_end().to_owned()
    })?;
    written.transpose()?;
    Ok(result.verdict()?)
}

/// The blobs that only this region has.
async fn only_in(client: &NodeClient, region: &str) -> Result<Option<RegionRpo>, CommandError> {
    let report = client.call(&READ_RPO, &[]).await?.data;
    Ok(report.regions.into_iter().find(|row| row.region == region))
}

/// What the drill does, and what it measures.
fn description(args: &DrillArgs, site: &DrillSite, only: Option<&RegionRpo>) -> String {
    let (region, nodes, lasting) = (&args.region, site.nodes.join(", "), rounded::duration(args.lasting));
    let mut text = format!(
        "All nodes of {region} end as in a power failure, and return automatically after {lasting}: {nodes}.\nNobody \
         can cancel that; a restart of its service ends the drill for a node.\n"
    );
    let images = only.map_or(0, |only| only.images.len() as u64 + only.more_images);
    if images > 0 {
        text += &format!(
            "{} cannot be pulled meanwhile, because some blobs are only in {region}; `portolan rpo` lists them.\n",
            counted(images, "image")
        );
    }
    let tested: Vec<&str> = site.regions.iter().map(|region| region.name.as_str()).collect();
    text += &format!("This command pushes to {REPOS}… and pulls images through the nodes of {}", tested.join(", "));
    if !site.untested.is_empty() {
        text += &format!(", but not of {}, whose registry ports it does not reach", site.untested.join(", "));
    }
    text + ".\n"
}

/// Shows the description, and asks for the name of the region.
fn approve(description: &str, region: &str) -> Result<(), CommandError> {
    if !io::stdin().is_terminal() {
        return Err(DrillError::Unconfirmed.into());
    }
    let answer = ask(&format!("{description}Type the name of the region to begin:"))?;
    if answer == region { Ok(()) } else { Err(CommandError::NotApproved) }
}

/// Pushes the first image, and selects the images to pull. Also returns those that cannot be pulled even now.
async fn prepare(site: &DrillSite, exposed: Option<&RegionRpo>) -> Result<(ProbePlan, Vec<String>), CommandError> {
    let repo = format!("{REPOS}{}", Ulid::generate().to_string().to_lowercase());
    let first = ProbeImage::new(&repo, "first".to_owned());
    let failed = |source: ProbeError| DrillError::Push { repo: repo.clone(), source };
    site.client(0).push(&repo, &first).await.map_err(failed)?;
    let found = site.client(0).images(IMAGES, REPOS).await.unwrap_or_else(|error| {
        eprintln!("warning: no images are tested, because the cluster does not list them: {error}");
        Vec::new()
    });
    // If the report names only some of the images that need the region, any image may be among them.
    let is_exposed = |repo: &str| {
        exposed.is_some_and(|only| {
            only.more_images > 0 || only.images.iter().any(|image| image.split([':', '@']).next() == Some(repo))
        })
    };
    let pulls =
        found.into_iter().filter(|(repo, _)| !is_exposed(repo)).enumerate().map(|(number, (repo, tag))| async move {
            let is_pullable = site.client(number).pull(&repo, &tag).await.is_ok();
            if is_pullable { Ok((repo, tag)) } else { Err(format!("{repo}:{tag}")) }
        });
    let pulled: Vec<Result<_, String>> = stream::iter(pulls).buffer_unordered(CONCURRENT).collect().await;
    let (mut images, mut excluded) = (Vec::new(), Vec::new());
    for image in pulled {
        match image {
            Ok(image) => images.push(image),
            Err(image) => excluded.push(image),
        }
    }
    Ok((ProbePlan { repo, first, images }, excluded))
}

/// A drill that has been observed until its end, or until a signal.
struct ConductedDrill {
    drill: DrillReport,
    clock: DrillClock,
    only_in_region: Option<RegionRpo>,
    watch: ReturnWatch,
    /// End of the observation.
    ended: Duration,
    /// Whether a signal has ended the observation.
    is_stopped: bool,
    signals: ExitSignals,
}

/// Begins the drill, and waits until the region is back.
async fn conduct(
    args: &DrillArgs,
    client: &NodeClient,
    site: &DrillSite,
    clock: Instant,
) -> Result<ConductedDrill, CommandError> {
    sleep(WARM_UP).await;
    let only_in_region = only_in(client, &args.region).await?;
    let wanted = DrillRequest { region: args.region.clone(), for_ms: milliseconds(args.lasting) };
    // Until here, Ctrl-C ends the command before the drill.
    let mut signals = ExitSignals::watch()?;
    let drill = client.call(&START_DRILL, &[]).body(&wanted).await?.data;
    let started = clock.elapsed();
    let started_ms = drill.started_at.as_deref().and_then(parse_moment).unwrap_or_else(now_ms);
    let ends_at = minute(drill.ends_at.as_deref().unwrap_or_default());
    eprintln!("{} fails until {ends_at}; Ctrl-C ends only the measurement", args.region);
    let ends = started + args.lasting;
    let mut watch = ReturnWatch::new(&args.region, &site.nodes, ends);
    let is_stopped = tokio::select! {
        () = observe(site, &mut watch, clock, ends + args.lasting.max(RETURN_WITHIN)) => false,
        () = signals.any() => true,
    };
    let (ended, clock) = (clock.elapsed(), DrillClock { started_ms, started });
    Ok(ConductedDrill { drill, clock, only_in_region, watch, ended, is_stopped, signals })
}

/// Observes the cluster until the region is back, but not longer than `limit`.
async fn observe(site: &DrillSite, watch: &mut ReturnWatch, clock: Instant, limit: Duration) {
    let mut ticks = interval(INTERVAL);
    while clock.elapsed() < limit {
        ticks.tick().await;
        if let Some(cluster) = site.status().await
            && watch.observe(&cluster, clock.elapsed())
        {
            return;
        }
    }
}

/// Reads all acknowledged pushes again. Returns their number, and those that are missing or different.
async fn lost_pushes(site: &DrillSite, repo: &str, histories: &[ProbeHistory]) -> (usize, Vec<String>) {
    let pushes = histories.iter().flat_map(|history| &history.pushes);
    let acknowledged: Vec<&ProbeImage> =
        pushes.filter(|(_, record)| record.error.is_none()).map(|(image, _)| image).collect();
    let checks = acknowledged.iter().enumerate().map(|(number, image)| async move {
        let mut attempts = 1;
        loop {
            let error = site.client(number).compare(repo, image).await.err()?;
            if attempts == ATTEMPTS {
                return Some(format!("{} ({error})", image.tag));
            }
            attempts += 1;
            sleep(INTERVAL).await;
        }
    });
    let lost: Vec<Option<String>> = stream::iter(checks).buffer_unordered(CONCURRENT).collect().await;
    (acknowledged.len(), lost.into_iter().flatten().collect())
}

/// Deletes all images that the drill has pushed. Returns the last problem.
async fn remove_images(site: &DrillSite, plan: &ProbePlan, histories: &[ProbeHistory]) -> Option<ProbeError> {
    let pushed = histories.iter().flat_map(|history| &history.pushes).map(|(image, _)| image);
    let removals = pushed.chain([&plan.first]).enumerate().map(|(number, image)| async move {
        let error = site.client(number).delete(&plan.repo, image).await.err()?;
        // A push that failed may have left nothing.
        let is_gone = matches!(error, ProbeError::Status { status: StatusCode::NOT_FOUND, .. });
        (!is_gone).then_some(error)
    });
    let problems: Vec<Option<ProbeError>> = stream::iter(removals).buffer_unordered(CONCURRENT).collect().await;
    problems.into_iter().flatten().next_back()
}

/// Evaluates the drill, except for the selection of the images.
fn summarize(
    site: DrillSite,
    conducted: ConductedDrill,
    histories: &[ProbeHistory],
    (acknowledged_pushes, lost_pushes): (usize, Vec<String>),
) -> DrillResult {
    let ConductedDrill { drill, clock, only_in_region, watch, ended, .. } = conducted;
    let period = Period { begin: clock.started, end: ended };
    let exposed = only_in_region.iter().flat_map(|only| FailedImage::only_in(only, &drill));
    let failed_images = exposed.chain(histories.iter().flat_map(|history| FailedImage::of(history, clock))).collect();
    let ready = |(node, ready): (&str, Option<Duration>)| ReturnedNode {
        node: node.to_owned(),
        ready_at: ready.map(|at| clock.format(at)),
    };
    DrillResult {
        cluster_id: site.cluster_id,
        region: drill.region.unwrap_or_default(),
        started_by: drill.by.unwrap_or_default(),
        started_at: drill.started_at.unwrap_or_default(),
        ends_at: drill.ends_at.unwrap_or_default(),
        nodes: watch.nodes().map(ready).collect(),
        copies_complete_at: watch.complete().map(|at| clock.format(at)),
        rpo: MissingData { acknowledged_pushes, lost_pushes, only_in_region },
        rto: histories.iter().map(|history| Interruption::of(history, period)).collect(),
        failed_images,
        refused_prefixes: Vec::new(),
        tested_images: 0,
        excluded_images: Vec::new(),
        untested_regions: site.untested,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{CommandError, DrillError, DrillReport, approve, stopped};
    use std::io::{self, IsTerminal};

    #[test]
    fn without_a_terminal_a_drill_needs_an_option() {
        if io::stdin().is_terminal() {
            return;
        }
        let error = approve("", "eu").unwrap_err();
        assert!(matches!(&error, CommandError::Recovery(_)) && error.message().contains("--yes"), "{error}");
    }

    #[test]
    fn the_end_of_the_command_does_not_end_the_drill() {
        let (region, ends_at) = (Some("eu".to_owned()), Some("2026-12-18T09:35:00.000Z".to_owned()));
        let error: DrillError = stopped(&DrillReport { region, ends_at, ..DrillReport::default() });
        let expected = "stopped measuring; the nodes of eu return automatically at 2026-12-18 09:35 UTC";
        assert_eq!(error.to_string(), expected);
    }
}
