//! `portolan cluster create`: a cluster that is closed from its first request on.

use super::init::{FoundingChoices, found};
use portolan_cli::cli::InitArgs;
use portolan_meta::placement::DEFAULT_ACK;
use portolan_process::error::CommandError;
use portolan_server::enrollment::safeguards::{self, FIRST_ADMIN};
use serde_json::json;
use std::collections::BTreeSet;

/// # Errors
/// Fails if the data folder or the configuration is in use, or a file cannot be written.
pub(crate) fn run(args: &InitArgs) -> Result<(), CommandError> {
    let regions: BTreeSet<&String> = args.expect.iter().chain([&args.region]).collect();
    let (safeguards, password) = safeguards::generate();
    let fields = vec![
        ("admin", json!({ "name": FIRST_ADMIN, "secret": password })),
        ("access", json!("enforce")),
        ("ack_regions", json!(regions.len().min(DEFAULT_ACK.regions as usize))),
    ];
    found(args, Some(FoundingChoices { safeguards, text: describe(args, &password), fields }))
}

fn describe(args: &InitArgs, password: &str) -> String {
    let https = match &args.node.tls_cert {
        Some(_) => "with your certificate; put one at the same path on each machine before it joins",
        None if args.node.https => {
            "with certificates of the cluster; public.tls_cert in the configuration takes your own"
        }
        None => "off; see [public] in the configuration",
    };
    format!(
        "\n\naccess:    roles are enforced; `portolan role grant PREFIX anyone reader` makes images public\n\
         audit log: on; `portolan audit` shows it, and [audit] in the configuration limits it\n\
         HTTPS:     {https}\n\
         pushes:    wait for a copy in two regions, as soon as a second region has joined\n\n\
         sign in with `portolan login --user {FIRST_ADMIN}` or `docker login`, and this password, shown only now:\n  \
         {password}"
    )
}
