//! The login for an upstream: stored credentials, or those of a credential helper.

use portolan_https::{CredentialHelper, DockerLogin};
use portolan_meta::upstream::UpstreamRow;
use portolan_registry_base::error::UpstreamError::{self, Down};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

const HELPER_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest time between two runs of a helper. While its logins are refused, the backoff makes them rarer.
const HELPER_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) enum LoginSource {
    Stored(Option<DockerLogin>),
    Helper(HelperLogins),
}

pub(crate) struct HelperLogins {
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
    pub(crate) fn new(row: &UpstreamRow, credentials: Option<&[u8]>, permitted: &[String]) -> Self {
        let Some(name) = row.credential_helper.clone() else {
            let text = credentials.map(String::from_utf8_lossy);
            let parts = text.as_ref().and_then(|text| text.split_once(':'));
            return Self::Stored(parts.map(|(name, password)| DockerLogin::Password {
                name: name.to_owned(),
                password: password.to_owned(),
            }));
        };
        let host = row.host().to_owned();
        Self::Helper(HelperLogins { is_permitted: permitted.contains(&name), name, host, last: Mutex::default() })
    }

    /// Returns the login. Asks a helper again if its last one has been `refused`.
    pub(crate) async fn get(&self, refused: Option<&DockerLogin>) -> Result<Option<DockerLogin>, UpstreamError> {
        match self {
            Self::Stored(login) => Ok(login.clone()),
            // Clients see this error, and the message of a helper may name accounts and files.
            Self::Helper(helper) => helper.get(refused).await.map(Some).map_err(|_| {
                Down(format!("the credential helper {} fails; the logs of the nodes have its message", helper.name))
            }),
        }
    }

    /// Checks that a helper supplies a login. The error is for an admin.
    pub(crate) async fn check(&self) -> Result<(), UpstreamError> {
        let Self::Helper(helper) = self else { return Ok(()) };
        helper.get(None).await.map(drop).map_err(UpstreamError::Conflict)
    }

    pub(crate) fn refusal(&self) -> UpstreamError {
        Down(match self {
            Self::Stored(_) => "it refuses the login; give `portolan upstream set` valid credentials".to_owned(),
            Self::Helper(helper) => format!("it refuses the login of the credential helper {}", helper.name),
        })
    }
}

impl HelperLogins {
    async fn get(&self, refused: Option<&DockerLogin>) -> Result<DockerLogin, String> {
        let mut last = self.last.lock().await;
        if let Some(HelperRun { ended, result }) = &*last {
            match result {
                Ok(login) if Some(login) != refused => return result.clone(),
                Err(_) if ended.elapsed() < HELPER_INTERVAL => return result.clone(),
                _ => sleep_until(*ended + HELPER_INTERVAL).await,
            }
        }
        let result = self.run().await;
        if let Err(error) = &result {
            tracing::warn!(%error, host = self.host, "the credential helper of an upstream has failed");
        }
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
