//! `portolan events`: prints the feed.

use super::formatting::{now_ms, short_digest};
use super::terminal::{print_line, render_warnings};
use crate::cli::EventsArgs;
use crate::client::NodeClient;
use portolan_api::endpoints::events::LIST_EVENTS;
use portolan_process::error::CommandError;
use portolan_registry::CloudEvent;
use portolan_units::time::rfc3339;
use serde_json::Value;
use std::time::Duration;

/// Shorter than the idle timeouts of common load balancers.
const WAIT: &str = "20s";
const TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Prints events until the end of the feed, or forever.
///
/// # Errors
/// Fails if the node refuses the request, or if events after the cursor are gone.
pub async fn run(args: &EventsArgs) -> Result<(), CommandError> {
    let (query, on) = (&args.below.query, args.on.join(","));
    let client = NodeClient::from_args(&query.server)?;
    let mut start =
        args.after.map_or_else(|| ("since", rfc3339(args.since.at_ms(now_ms()))), |id| ("after", id.to_string()));
    let (mut is_waiting, mut is_troubled, mut is_empty) = (false, false, true);
    loop {
        let parameters = [
            (start.0, start.1.as_str()),
            ("prefix", args.below.prefix.as_str()),
            ("on", &on),
            ("tags", args.tags.as_deref().unwrap_or_default()),
            ("wait", if is_waiting { WAIT } else { "" }),
        ];
        let page = match client.call(&LIST_EVENTS, &parameters).within(TIMEOUT).await {
            Err(error) if is_waiting && error.is_temporary() => {
                if !std::mem::replace(&mut is_troubled, true) {
                    eprintln!("portolan: {error}; retrying");
                }
                tokio::time::sleep(RETRY_PAUSE).await;
                continue;
            }
            page => page?,
        };
        let warnings = render_warnings(&page.warnings);
        if !std::mem::replace(&mut is_troubled, !warnings.is_empty()) && is_troubled {
            eprintln!("{}", warnings.trim());
        }
        // With the fields that this version does not know.
        let complete: Value = client.parse(&page.json)?;
        for (position, event) in page.data.events.iter().enumerate() {
            print_line(&if query.json { complete["events"][position].to_string() } else { describe(event) })?;
            is_empty = false;
        }
        if !page.data.more && !args.follow {
            if is_empty && !query.json {
                eprintln!("no events; --since 7d looks further back");
            }
            return Ok(());
        }
        (start, is_waiting) = (("after", page.data.next), args.follow);
    }
}

fn describe(CloudEvent { id, kind, time, subject, data, .. }: &CloudEvent) -> String {
    let details = [
        subject.clone(),
        data.tag.as_ref().and(data.digest.as_ref()).map(|digest| short_digest(digest).to_owned()),
        data.regions
            .as_ref()
            .map(|regions| format!("in {}", regions.join(", ")))
            .or_else(|| Some(format!("by {}", data.by.as_ref()?))),
        data.reason
            .as_ref()
            .map(|reason| if data.quarantined == Some(true) { reason.clone() } else { "lifted".to_owned() }),
        data.scan_result(),
    ];
    let details = details.into_iter().flatten().collect::<Vec<_>>().join("  ");
    format!("{time}  {id}  {:<18} {details}", kind.trim_start_matches("portolan.")).replace(char::is_control, " ")
}
