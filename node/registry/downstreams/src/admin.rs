//! Sets, syncs, compares and removes downstreams.

use crate::questions::{ComparisonQuestion, LoginQuestion};
use crate::report::{DownstreamComparison, DownstreamSettings, DownstreamsReport};
use crate::selection::TagSelection;
use crate::service::Downstreams;
use crate::survey;
use futures::future::{BoxFuture, try_join_all};
use portolan_meta::command::Command;
use portolan_meta::downstream::{self, DownstreamCommand, DownstreamName, DownstreamRow};
use portolan_meta::level::DOWNSTREAMS;
use portolan_meta::outcome::Outcome;
use portolan_meta::remote::RemoteConnection;
use portolan_meta::row::NodeRow;
use portolan_meta::tag_pattern::TagPattern;
use portolan_meta::view::ViewError;
use portolan_registry_base::credentials::secret_changes;
use portolan_registry_base::error::{DownstreamError, RegistryError, UpstreamError};
use portolan_registry_base::state::refused;
use portolan_registry_remote::options::{check_login, check_patterns, check_rate, check_size, checked_connection};
use portolan_registry_sites::SitesSubject;
use std::sync::Arc;

type DownstreamsAnswer<'a> = BoxFuture<'a, Result<DownstreamsReport, RegistryError>>;

impl DownstreamSettings {
    /// Spells the URL and the allowed hosts as reports do.
    pub fn respelled(self) -> Result<Self, UpstreamError> {
        let connection = self.clone().into_row(DownstreamName::default())?.connection;
        Ok(Self { url: connection.url(), allow_hosts: connection.allow_hosts, ..self })
    }

    fn into_row(self, name: DownstreamName) -> Result<DownstreamRow, UpstreamError> {
        check_rate(self.bytes_per_second)?;
        check_patterns(&self.only)?;
        let address = checked_connection(&self.url, &self.allow_hosts)?;
        let tags = self.tags.as_deref().map(TagPattern::parse).transpose();

        let row = DownstreamRow {
            name,
            connection: RemoteConnection { ca: self.ca, credential_helper: self.credential_helper, ..address },
            via: self.via,
            only: self.only,
            tags: tags.map_err(|error| UpstreamError::invalid("tags", error))?,
            bytes_per_second: self.bytes_per_second,
            overwrites: self.overwrite,
            omits_attachments: self.no_attachments,
            ignores_residency: self.ignore_never_outside,
            ..DownstreamRow::default()
        };
        check_size(&row)?;
        Ok(row)
    }
}

impl Downstreams {
    /// Signs in at a registry, and makes it a downstream. With `expected`, the downstream must still have that revision,
    /// also after the sign-in.
    pub fn set(
        self: &Arc<Self>,
        name: DownstreamName,
        mut wanted: DownstreamSettings,
        expected: Option<u64>,
        is_dry_run: bool,
    ) -> DownstreamsAnswer<'_> {
        Box::pin(async move {
            let given = wanted.credentials.take();
            check_login(given.as_deref(), wanted.credential_helper.as_deref())?;
            let mut row = wanted.into_row(name.clone())?;
            let state = self.node.state.reader.at_level(DOWNSTREAMS, "downstreams").await?;
            self.node.state.reader.check_regions(&row.via)?;

            let secret_name = downstream::credential_name(&name);
            let (known, stored) = state.read(|view| {
                Ok::<_, ViewError>((
                    downstream::downstream(view, &name)?,
                    self.node.credentials.decrypt(view, &secret_name),
                ))
            })?;
            let stored = stored.map(|stored| stored.map(|login| login.expose().to_vec()));
            let old_login = stored.as_ref().ok().cloned().flatten().unwrap_or_default();

            let is_only_tuned = given.is_none() && known.as_ref().is_some_and(|known| keeps_connection(known, &row));
            let has_new_login = !is_only_tuned && (given.is_some() || row.connection.credential_helper.is_some());
            let mut login = given.filter(|login| !login.is_empty()).map(String::into_bytes);
            if let Some(known) =
                known.filter(|known| known.connection.origin == row.connection.origin && !has_new_login)
            {
                row.connection.realm = known.connection.realm;
                row.connection.credential_helper = known.connection.credential_helper;
                login = stored?;
            }
            let changed = secret_changes("credentials", old_login, login.as_deref().unwrap_or_default());

            self.change(DownstreamCommand::Set { row: Box::new(row.clone()), credentials: None, expected }, true)
                .await?;
            if is_dry_run {
                let repositories = Some(self.read_long(row, survey::repositories).await?);
                return Ok(DownstreamsReport { changed, repositories, ..self.report_around(name).await? });
            }

            let are_kept = !has_new_login && (login.is_some() || row.connection.credential_helper.is_some());
            let question = LoginQuestion { connection: row.connection.clone(), credentials: login.clone(), are_kept };
            if !is_only_tuned {
                row.connection.realm = self.try_settings(&row, question).await?;
            }
            let credentials = match login {
                Some(login) => Some(self.node.credentials.encrypt(&secret_name, &login).await?),
                None => None,
            };

            self.change(DownstreamCommand::Set { row: Box::new(row), credentials, expected }, false).await?;
            Ok(DownstreamsReport { changed, ..self.report_around(name).await? })
        })
    }

    /// Returns the realm. Each node that may become the sender has to run a credential helper itself, so all try that.
    async fn try_settings(
        self: &Arc<Self>,
        row: &DownstreamRow,
        question: LoginQuestion,
    ) -> Result<Option<String>, RegistryError> {
        let nodes = self.connectors(row)?;
        let asks_each = row.connection.credential_helper.is_some() && !nodes.is_empty();
        let groups: Vec<&[NodeRow]> = if asks_each { nodes.chunks(1).collect() } else { vec![&nodes] };

        let mut attempts = Vec::new();
        for nodes in groups {
            let question = question.clone();
            attempts.push(async move {
                let place = nodes.first().filter(|_| asks_each).map(|node| format!("at the node {}: ", node.name));
                let realm = self.ask(nodes, question, Self::sign_in_here).await;
                realm.map_err(|cause| DownstreamError::invalid("downstream", place.unwrap_or_default() + &cause))
            });
        }
        Ok(try_join_all(attempts).await?.swap_remove(0))
    }

    /// Removes a downstream. Its images stay there.
    pub fn remove(self: &Arc<Self>, name: DownstreamName, is_dry_run: bool) -> DownstreamsAnswer<'_> {
        Box::pin(async move {
            self.current(&name).await?;
            self.change(DownstreamCommand::Remove(name.clone()), is_dry_run).await?;
            self.report_around(name).await
        })
    }

    /// Starts a full pass, which also sends the tags again that have disappeared there. Ends a pause.
    pub fn sync(self: &Arc<Self>, name: DownstreamName) -> DownstreamsAnswer<'_> {
        Box::pin(async move {
            let row = self.current(&name).await?;
            let untagged = Some(self.read_long(row, survey::count_untagged).await?);
            self.change(DownstreamCommand::Sync(name.clone()), false).await?;
            Ok(DownstreamsReport { untagged, ..self.report_around(name).await? })
        })
    }

    /// Compares the selected tags after `REPO:TAG` with the downstream, and changes nothing.
    pub fn compare<'a>(
        self: &'a Arc<Self>,
        name: DownstreamName,
        after: Option<&'a str>,
    ) -> BoxFuture<'a, Result<DownstreamComparison, RegistryError>> {
        Box::pin(async move {
            let position = |text: &str| {
                let (repo, tag) = text.split_once(':')?;
                Some((repo.parse().ok()?, tag.parse().ok()?))
            };
            let invalid = || DownstreamError::invalid("after", "expected the value `next` of the previous page");
            let after = after.map(|text| position(text).ok_or_else(invalid)).transpose()?;

            let nodes = self.connectors(&self.current(&name).await?)?;
            let page = self.ask(&nodes, ComparisonQuestion { name, after }, Self::compare_here).await;
            Ok(page.map_err(DownstreamError::Unavailable)?)
        })
    }

    async fn current(&self, name: &DownstreamName) -> Result<DownstreamRow, RegistryError> {
        let state = self.node.state.reader.at_level(DOWNSTREAMS, "downstreams").await?;
        let row = state.read(|view| downstream::downstream(view, name))?;
        Ok(row.ok_or_else(|| DownstreamError::Unknown(name.clone()))?)
    }

    async fn read_long<T: Send + 'static>(
        &self,
        row: DownstreamRow,
        read: fn(TagSelection<'_>) -> Result<T, ViewError>,
    ) -> Result<T, RegistryError> {
        let state = self.node.state.reader.local();
        Ok(self.node.state.long_reads.run(move || state.read(|view| read(TagSelection { view, row: &row }))).await??)
    }

    async fn change(&self, command: DownstreamCommand, is_dry_run: bool) -> Result<(), RegistryError> {
        match self.node.state.writer.propose_or_rehearse(Command::Downstream(Box::new(command)), is_dry_run).await? {
            Outcome::Refused(refusal) => Err(refused(refusal)),
            _ => Ok(()),
        }
    }

    fn report_around(self: &Arc<Self>, name: DownstreamName) -> DownstreamsAnswer<'_> {
        self.report(SitesSubject::Prefix(name.prefix))
    }
}

/// Whether new settings change something, but not the connection. That needs no sign-in, so an admin can exclude a tag
/// during an outage, before it is sent. Equal settings do sign in, which accepts a token service that has moved.
fn keeps_connection(known: &DownstreamRow, new: &DownstreamRow) -> bool {
    let mut same = DownstreamRow { id: known.id, since: known.since, revision: known.revision, ..new.clone() };
    same.connection.realm.clone_from(&known.connection.realm);
    same.connection.credential_helper =
        same.connection.credential_helper.or(known.connection.credential_helper.clone());
    same.connection == known.connection && same.via == known.via && same != *known
}
