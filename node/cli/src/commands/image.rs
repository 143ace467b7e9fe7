//! `portolan image`: shows the replication status of an image, and waits until the image is durable.

mod render;
mod watch;

use super::image_query::ImageQuery;
use super::terminal::{print_line, print_report};
use crate::cli::{ImageStatusArgs, ImageWaitArgs};
use crate::client::{ClientError, NodeClient, ReportResponse};
use crate::request::TIMEOUT;
use portolan_api::endpoints::images::{READ_REPLICATION, WAIT_FOR_IMAGE};
use portolan_process::error::CommandError;
use portolan_registry::{ImageRef, ImageRegion, ImageReport};
use render::{image_label, render_report};
use std::time::{Duration, Instant};
use watch::{WatchEvaluator, WatchOutput, WatchStatus};

/// Time limit of one request that waits. Proxies may cut connections that are silent for longer.
const WAIT_REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
/// Pause before a request is repeated at a node that cannot answer now.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval between updates of `--watch`.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);

impl ImageQuery {
    async fn status(&mut self) -> Result<ReportResponse<ImageReport>, ClientError> {
        self.run(async |client, image| client.call(&READ_REPLICATION, &[("image", &image.to_string())]).await).await
    }
}

/// Prints the replication status of an image, once or until all required copies exist.
///
/// # Errors
/// Fails if the image is unknown or cannot be completed, or the node does not answer.
pub async fn status(args: &ImageStatusArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::new(&args.image.image, &args.image.query)?;
    let report = query.status().await?;
    if !args.watch {
        return Ok(print_report(&report, args.image.query.json, render_report)?);
    }
    watch(query, report, args.image.query.json).await
}

/// Shows the status of an image until all required copies exist, or until it is certain that they never will.
async fn watch(mut query: ImageQuery, mut report: ReportResponse<ImageReport>, json: bool) -> Result<(), CommandError> {
    let image = query.image.to_string();
    let mut output = WatchOutput::new(json, image.clone());
    let mut evaluator = WatchEvaluator::default();
    loop {
        output.show(&report)?;
        if report.is_confirmed() {
            // If the tag moves later, it means another image.
            query.pin(&report.data.digest);
        }
        match evaluator.evaluate(&report.data, report.is_confirmed()) {
            WatchStatus::InProgress => {}
            WatchStatus::Done => return Ok(output.finish(&report.data)?),
            WatchStatus::Damaged => {
                output.abandon();
                return Err(CommandError::Damaged { image, lost: report.data.lost_blobs });
            }
        }
        tokio::time::sleep(UPDATE_INTERVAL).await;
        report = loop {
            match query.status().await {
                Ok(next) => break next,
                Err(error) if error.is_temporary() => output.show_error(&error.to_string())?,
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(UPDATE_INTERVAL).await;
        };
    }
}

/// Waits until an image is durable in the given regions.
///
/// # Errors
/// Fails if the image is not durable in time, or the node does not know it.
pub async fn wait(args: &ImageWaitArgs) -> Result<(), CommandError> {
    let mut query = ImageQuery::new(&args.image.image, &args.image.query)?;
    let began = Instant::now();
    let mut image_name = None;
    loop {
        let remaining = args.timeout.saturating_sub(began.elapsed());
        let is_expired = remaining.is_zero();
        let report = match query.wait(&args.regions, remaining.min(WAIT_REQUEST_TIMEOUT)).await {
            Ok(report) => report,
            Err(error) if error.is_temporary() && !is_expired => {
                tokio::time::sleep(RETRY_PAUSE.min(remaining)).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        let image: &String = image_name.get_or_insert_with(|| query.image.to_string());
        // The wait is for the manifest that the tag had at the beginning, even if the tag moves.
        query.pin(&report.data.digest);
        let is_done = report.data.done && report.is_confirmed();
        if is_done || began.elapsed() >= args.timeout {
            return finish_wait(args, image, &report, began.elapsed());
        }
        if !report.is_confirmed() {
            // Without a leader, the node may respond immediately instead of waiting.
            tokio::time::sleep(RETRY_PAUSE.min(remaining)).await;
        }
    }
}

impl ImageQuery {
    /// Sends one request that waits for at most `timeout`. Returns the status at the end of the wait.
    async fn wait(
        &mut self,
        regions: &[String],
        timeout: Duration,
    ) -> Result<ReportResponse<ImageReport>, ClientError> {
        let regions = (!regions.is_empty()).then(|| regions.join(","));
        let limit = format!("{}ms", timeout.as_millis());
        self.run(async |client: &NodeClient, image: &ImageRef| {
            let image = image.to_string();
            let mut parameters = vec![("image", image.as_str())];
            parameters.extend(regions.as_deref().map(|regions| ("regions", regions)));
            parameters.push(("timeout", &limit));
            client.call(&WAIT_FOR_IMAGE, &parameters).within(timeout + TIMEOUT).await
        })
        .await
    }
}

/// Prints the result of a wait, or returns it as an error.
fn finish_wait(
    args: &ImageWaitArgs,
    image_name: &str,
    report: &ReportResponse<ImageReport>,
    after: Duration,
) -> Result<(), CommandError> {
    let (data, image) = (&report.data, image_name.to_owned());
    if args.image.query.json || !data.done || !report.is_confirmed() {
        print_report(report, args.image.query.json, render_report)?;
    }
    if !data.done {
        let missing = data.regions.iter().filter(|region| !region.done).map(|region| region.region.clone());
        return Err(CommandError::NotDurable { image, regions: missing.collect(), after });
    }
    if !report.is_confirmed() {
        return Err(CommandError::NotConfirmed { image, after });
    }
    if !args.image.query.json {
        let is_relevant = |region: &&ImageRegion| match args.regions.as_slice() {
            [] => region.copies > 0,
            requested => requested.contains(&region.region),
        };
        let regions: Vec<&str> = data.regions.iter().filter(is_relevant).map(|region| region.region.as_str()).collect();
        let (image, regions) = (image_label(image_name, data), regions.join(", "));
        print_line(&format!("{image} is durable in {regions} after {:.1} s", after.as_secs_f32()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::client::ClientError;

    #[test]
    fn a_wait_continues_only_after_temporary_errors() {
        let status = |status| ClientError::Status { server: String::new(), status, body: String::new() };
        for (code, expected) in [(503, true), (429, true), (400, false), (404, false), (409, false), (500, false)] {
            assert_eq!(status(code).is_temporary(), expected, "{code}");
        }
    }
}
