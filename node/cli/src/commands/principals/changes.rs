//! The lines `old -> new` of `user set`, `robot set` and `group set`. The node keeps their omitted options itself.

use crate::cli::QueryArgs;
use crate::client::NodeClient;
use crate::commands::replacement::print_changes;
use portolan_api::endpoints::principals::PrincipalEndpoints;
use portolan_registry::{PrincipalKind, PrincipalReport, PrincipalSettings};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// The read only serves the output, so it must not hold up the lockout of a stolen account.
const READ_TIMEOUT: Duration = Duration::from_secs(2);

/// A user, robot or group before a change; `None` if the client cannot read it.
pub(super) struct FormerPrincipal(Option<PrincipalReport>);

impl FormerPrincipal {
    pub(super) async fn read(client: &NodeClient, kind: PrincipalKind, name: &str) -> Self {
        let request = client.call(&PrincipalEndpoints::of(kind).read, &[("name", name)]);
        Self(request.within(READ_TIMEOUT).await.ok().map(|report| report.data))
    }

    pub(super) fn print(&self, query: &QueryArgs, wanted: &PrincipalSettings, new: &PrincipalReport) -> io::Result<()> {
        let Some(old) = &self.0 else { return Ok(()) };

        // The response to a change has no members.
        let mut members: BTreeSet<&String> = old.members.iter().flatten().collect();
        let before = values(old, &members, false);
        members.extend(&wanted.add_members);
        members.retain(|name| !wanted.remove_members.contains(*name));

        print_changes(query, &before, &values(new, &members, wanted.password.is_some()))
    }
}

fn values(principal: &PrincipalReport, members: &BTreeSet<&String>, has_new_password: bool) -> Value {
    json!({
        "state": if principal.enabled { "enabled" } else { "disabled" },
        "password": principal.has_password.then_some(if has_new_password { "(new secret)" } else { "(secret)" }),
        "--identity": Vec::from_iter(principal.identities.iter().map(ToString::to_string)),
        "members": members,
    })
}
