//! Checks the options of a connection to another registry, and names its purpose.

use metrics::{Counter, counter};
use portolan_meta::policy::RepoPrefix;
use portolan_meta::remote::RemoteConnection;
use portolan_meta::upstream::UpstreamRow;
use portolan_registry_base::error::UpstreamError;
use serde::Serialize;
use url::Url;

const MAX_SETTINGS_BYTES: usize = 64 << 10;
const MIN_RATE: u64 = 1_000;

/// What the other registry is to this cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RemoteRole {
    Upstream,
    /// The upstream of a site.
    Hub,
    Downstream,
}

impl RemoteRole {
    pub const fn of(row: &UpstreamRow) -> Self {
        if row.follow.is_some() { Self::Hub } else { Self::Upstream }
    }

    /// The command that changes the connection, for advice in errors.
    pub(crate) const fn command(self) -> &'static str {
        match self {
            Self::Upstream | Self::Hub => "portolan upstream set",
            Self::Downstream => "portolan downstream set",
        }
    }

    pub fn requests(self) -> Counter {
        match self {
            Self::Upstream | Self::Hub => counter!("portolan_upstream_requests_total"),
            Self::Downstream => counter!("portolan_downstream_requests_total"),
        }
    }
}

/// Returns a connection with only these two options.
pub fn checked_connection(url: &str, allow_hosts: &[String]) -> Result<RemoteConnection, UpstreamError> {
    let is_plain = |url: &Url| {
        ["https", "http"].contains(&url.scheme()) && !url.authority().contains('@') && url.query().is_none()
    };
    let url = Url::parse(url).ok().filter(is_plain);
    let mut url =
        url.ok_or_else(|| UpstreamError::invalid("url", "expected https://HOST[/NAMESPACE], without a login"))?;
    // The name under which everybody knows Docker Hub leads to its web site.
    if url.host_str() == Some("docker.io") {
        url.set_host(Some("registry-1.docker.io")).map_err(UpstreamError::failed)?;
    }

    // Configurations of mirrors have the path of the API. A namespace of that name is given as `/v2/v2`.
    let path = format!("{}/", url.path());
    let namespace = RepoPrefix::parse(path.strip_prefix("/v2/").unwrap_or(&path).trim_matches('/'))
        .map_err(|error| UpstreamError::invalid("url", error))?;

    let host = |text: &String| {
        let url = Url::parse(&format!("https://{text}")).ok().filter(|url| url.path() == "/");
        url.as_ref()
            .map(host_and_port)
            .ok_or_else(|| UpstreamError::invalid("allow_hosts", format_args!("{text:?} is not HOST:PORT")))
    };
    Ok(RemoteConnection {
        origin: url.origin().ascii_serialization(),
        namespace: namespace.as_str().to_owned(),
        allow_hosts: allow_hosts.iter().map(host).collect::<Result<_, _>>()?,
        ..RemoteConnection::default()
    })
}

/// Checks the `USER:PASSWORD` and the name of the credential helper that a request gives.
pub fn check_login(credentials: Option<&str>, helper: Option<&str>) -> Result<(), UpstreamError> {
    if credentials.is_some_and(|login| !login.is_empty() && !login.contains(':')) {
        return Err(UpstreamError::invalid("credentials", "expected USER:PASSWORD"));
    }
    helper.map_or(Ok(()), |helper| check_helper(helper, credentials.is_some()))
}

fn check_helper(name: &str, has_credentials: bool) -> Result<(), UpstreamError> {
    let is_word = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_word || name.starts_with("docker-credential-") {
        let reason = format!("{name:?}; give the part after \"docker-credential-\", such as ecr-login");
        return Err(UpstreamError::invalid("credential_helper", reason));
    }
    if has_credentials {
        return Err(UpstreamError::invalid("credential_helper", "give either a helper or credentials"));
    }
    Ok(())
}

pub fn check_rate(bytes_per_second: Option<u64>) -> Result<(), UpstreamError> {
    if bytes_per_second.is_some_and(|rate| rate < MIN_RATE) {
        return Err(UpstreamError::invalid("rate", "the minimum is 1 kB per second; omit it for no limit"));
    }
    Ok(())
}

/// Checks that a row with settings fits into a log entry.
pub fn check_size(row: &impl Serialize) -> Result<(), UpstreamError> {
    if portolan_meta::codec::encode(row).len() > MAX_SETTINGS_BYTES {
        return Err(UpstreamError::invalid("settings", "they exceed 64 KiB; give only the CAs that are needed"));
    }
    Ok(())
}

/// Refuses an empty pattern in `only`, which would silently select no repository.
pub fn check_patterns(only: &[String]) -> Result<(), UpstreamError> {
    if only.iter().any(String::is_empty) {
        return Err(UpstreamError::invalid("only", "an empty pattern matches no repository; give '*' for all"));
    }
    Ok(())
}

/// The origin of a token service.
pub fn realm_origin(realm: Option<&str>) -> Option<String> {
    Some(Url::parse(realm?).ok()?.origin().ascii_serialization())
}

pub fn host_and_port(url: &Url) -> String {
    format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default())
}
