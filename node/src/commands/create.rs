//! `portolan cluster create`: a cluster that is closed from its first request on.

use super::init::{FoundingChoices, found};
use portolan_cli::cli::InitArgs;
use portolan_process::error::CommandError;
use portolan_registry::DeferredAck;
use portolan_server::enrollment::safeguards::{self, FIRST_ADMIN};
use serde_json::json;
use std::collections::BTreeSet;

/// # Errors
/// Fails if the data folder or the configuration is in use, or a file cannot be written.
pub(crate) fn run(args: &InitArgs) -> Result<(), CommandError> {
    let regions: BTreeSet<&String> = args.expect.iter().chain([&args.region]).collect();
    let awaits_regions = regions.len() >= DeferredAck::REGIONS;
    let (safeguards, password) = safeguards::generate(awaits_regions);
    let fields = vec![
        ("admin", json!({ "name": FIRST_ADMIN, "secret": password })),
        ("access", json!("enforce")),
        ("ack_regions", json!(if awaits_regions { 2 } else { 1 })),
    ];
    found(args, Some(FoundingChoices { safeguards, text: describe(args, awaits_regions, &password), fields }))
}

fn describe(args: &InitArgs, awaits_regions: bool, password: &str) -> String {
    let https = match &args.node.tls_cert {
        Some(_) => "with your certificate; put one at the same path on each machine before it joins",
        None if args.node.https => {
            "with certificates of the cluster; public.tls_cert in the configuration takes your own"
        }
        None => "off; see [public] in the configuration",
    };
    let pushes = if awaits_regions {
        "wait for two regions once three have joined; for one: `portolan repo set / --ack-regions 1 --ack-copies 1`"
    } else {
        "wait for one region; with three, run `portolan repo set / --ack-regions 2 --ack-copies 1`"
    };
    format!(
        "\n\naccess:    roles are enforced; `portolan role grant PREFIX anyone reader` makes images public\n\
         audit log: on; `portolan audit` shows it, and [audit] in the configuration limits it\n\
         HTTPS:     {https}\n\
         pushes:    {pushes}\n\n\
         sign in with `portolan login --user {FIRST_ADMIN}` or `docker login`, and this password, shown only now:\n  \
         {password}"
    )
}
