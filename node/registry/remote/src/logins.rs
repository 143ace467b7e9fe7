//! The login for another registry: stored credentials, or those of a credential helper.

use crate::options::RemoteRole;
use portolan_https::{CredentialHelper, DockerLogin};
use portolan_meta::remote::RemoteConnection;
use portolan_registry_base::error::UpstreamError::{self, Down};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

const HELPER_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest time between two runs of a helper. While its logins are refused, the backoff makes them rarer.
const HELPER_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which the login of a helper is used. Helpers do not say when it expires, and registries refuse an expired
/// one in many ways.
const LOGIN_USED_FOR: Duration = Duration::from_secs(300);
/// The same after a response that may be such a refusal.
const DOUBTED_LOGIN_USED_FOR: Duration = Duration::from_secs(5);

pub enum LoginSource {
    Stored(Option<DockerLogin>),
    Helper(HelperLogins),
}

pub struct HelperLogins {
    name: String,
    is_permitted: bool,
    host: String,
    /// Locked during a run, so that concurrent requests share it.
    last: Mutex<Option<HelperRun>>,
}

struct HelperRun {
    ended: Instant,
    result: Result<DockerLogin, String>,
}

impl LoginSource {
    /// `credentials` are `USER:PASSWORD`. `permitted` are the helpers that the configuration of this node lists.
    pub fn new(row: &RemoteConnection, credentials: Option<&[u8]>, permitted: &[String]) -> Self {
        let Some(name) = row.credential_helper.clone() else {
            let text = credentials.map(String::from_utf8_lossy);
            let parts = text.as_ref().and_then(|text| text.split_once(':'));
            return Self::Stored(parts.map(|(name, password)| DockerLogin::Password {
                name: name.to_owned(),
                password: password.to_owned(),
            }));
        };
        let host = docker_key(row.host()).to_owned();
        Self::Helper(HelperLogins { is_permitted: permitted.contains(&name), name, host, last: Mutex::default() })
    }

    /// Returns the login. Asks a helper again if its last one has been `refused`.
    pub async fn get(&self, refused: Option<&DockerLogin>) -> Result<Option<DockerLogin>, UpstreamError> {
        match self {
            Self::Stored(login) => Ok(login.clone()),
            // Clients see this error, and the message of a helper may name accounts and files.
            Self::Helper(helper) => helper.get(refused, LOGIN_USED_FOR).await.map(Some).map_err(|_| {
                Down(format!("the credential helper {} fails; the logs of the nodes have its message", helper.name))
            }),
        }
    }

    /// Returns a newer login than `used`, if a helper has one.
    pub async fn newer_than(&self, used: Option<&DockerLogin>) -> Option<DockerLogin> {
        let Self::Helper(helper) = self else { return None };
        helper.get(None, DOUBTED_LOGIN_USED_FOR).await.ok().filter(|login| Some(login) != used)
    }

    /// Checks that a helper supplies a login. The error is for an admin.
    pub async fn check(&self) -> Result<(), UpstreamError> {
        let Self::Helper(helper) = self else { return Ok(()) };
        helper.get(None, LOGIN_USED_FOR).await.map(drop).map_err(UpstreamError::Conflict)
    }

    /// Whether the connection has neither credentials nor a helper.
    pub const fn is_missing(&self) -> bool {
        matches!(self, Self::Stored(None))
    }

    pub fn refusal(&self, role: RemoteRole) -> UpstreamError {
        Down(match self {
            Self::Stored(None) => format!("it requires a login; add --credentials-file to `{}`", role.command()),
            Self::Stored(Some(_)) => format!("it refuses the login; give `{}` valid credentials", role.command()),
            Self::Helper(helper) => format!("it refuses the login of the credential helper {}", helper.name),
        })
    }
}

impl HelperLogins {
    async fn get(&self, refused: Option<&DockerLogin>, max_age: Duration) -> Result<DockerLogin, String> {
        let mut last = self.last.lock().await;
        let mut previous = None;
        if let Some(HelperRun { ended, result }) = &*last {
            match result {
                Ok(login) if Some(login) != refused && ended.elapsed() < max_age => return result.clone(),
                Ok(login) if Some(login) != refused => previous = Some(login.clone()),
                Err(_) if ended.elapsed() < HELPER_INTERVAL => return result.clone(),
                _ => sleep_until(*ended + HELPER_INTERVAL).await,
            }
        }

        let result = self.run().await;
        if let Err(error) = &result {
            tracing::warn!(%error, host = self.host, "the credential helper of another registry has failed");
        }
        // A login that nobody has refused may outlast an outage of the helper.
        let result = result.or_else(|error| previous.ok_or(error));
        last.insert(HelperRun { ended: Instant::now(), result }).result.clone()
    }

    async fn run(&self) -> Result<DockerLogin, String> {
        let Self { name, host, .. } = self;
        if !self.is_permitted {
            return Err(format!("add {name:?} to upstreams.credential_helpers in the configuration, and restart"));
        }
        let login = CredentialHelper::new(name, HELPER_TIMEOUT).get(host).await.map_err(|error| error.to_string())?;
        login.ok_or_else(|| format!("docker-credential-{name} prints no Username and Secret for {host}"))
    }
}

/// The name under which docker stores the login for a registry.
fn docker_key(host: &str) -> &str {
    match host {
        "registry-1.docker.io" | "index.docker.io" | "docker.io" => "https://index.docker.io/v1/",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::docker_key;

    #[test]
    fn a_helper_is_asked_for_docker_hub_as_docker_does() {
        assert_eq!(docker_key("registry-1.docker.io"), "https://index.docker.io/v1/");
        assert_eq!(docker_key("ghcr.io"), "ghcr.io");
    }
}
