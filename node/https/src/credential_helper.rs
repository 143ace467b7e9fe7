//! Programs that keep or create the logins for registries, with the protocol of docker.

use serde_json::{Value, json};
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// User name with which credential helpers store a token instead of a password.
const TOKEN_NAME: &str = "<token>";
/// Begin of the message of a credential helper that has no login for a registry.
const NOT_FOUND: &str = "credentials not found";
const MAX_OUTPUT_BYTES: u64 = 64 << 10;

/// A login.
#[derive(Clone, PartialEq, Eq)]
pub enum DockerLogin {
    /// A user or robot with its password or secret.
    Password {
        /// The name.
        name: String,
        /// The password or secret.
        password: String,
    },
    /// A sign-in token.
    Token(String),
}

/// A credential helper has failed.
#[derive(Debug, thiserror::Error)]
#[error("{program}: {reason}")]
pub struct HelperFailure {
    program: String,
    /// Its message, or the reason why it has none.
    reason: String,
}

/// The program `docker-credential-NAME`. It runs without a shell.
pub struct CredentialHelper {
    program: String,
    within: Duration,
}

impl CredentialHelper {
    /// `within` is the time limit of one run.
    #[must_use]
    pub fn new(name: &str, within: Duration) -> Self {
        Self { program: format!("docker-credential-{name}"), within }
    }

    /// Returns the login for a registry, `host` or `host:port`.
    ///
    /// # Errors
    /// The program is missing, fails, or takes too long.
    pub async fn get(&self, registry: &str) -> Result<Option<DockerLogin>, HelperFailure> {
        let login: Value = match self.run("get", registry).await {
            Err(failure) if failure.reason.starts_with(NOT_FOUND) => return Ok(None),
            output => serde_json::from_slice(&output?).unwrap_or_default(),
        };
        Ok(match (login["Username"].as_str(), login["Secret"].as_str()) {
            (_, None | Some("")) => None,
            (Some(TOKEN_NAME), Some(token)) => Some(DockerLogin::Token(token.to_owned())),
            (name, Some(password)) => {
                Some(DockerLogin::Password { name: name.unwrap_or_default().to_owned(), password: password.to_owned() })
            }
        })
    }

    /// Stores a name with its password.
    ///
    /// # Errors
    /// The helper fails.
    pub async fn store(&self, registry: &str, name: &str, password: &str) -> Result<(), HelperFailure> {
        let login = json!({ "ServerURL": registry, "Username": name, "Secret": password });
        self.run("store", &login.to_string()).await.map(drop)
    }

    /// Removes the login of a registry.
    ///
    /// # Errors
    /// The helper fails.
    pub async fn erase(&self, registry: &str) -> Result<(), HelperFailure> {
        self.run("erase", registry).await.map(drop)
    }

    async fn run(&self, action: &str, input: &str) -> Result<Vec<u8>, HelperFailure> {
        let mut errors = Vec::new();
        let mut reason = match timeout(self.within, self.exchange(action, input, &mut errors)).await {
            Ok(Ok((status, output))) if status.success() => return Ok(output),
            // The protocol has the message on standard output. An object there would be a login.
            Ok(Ok((status, output))) => {
                let output = String::from_utf8_lossy(&output);
                let message = output.trim_start().lines().next().filter(|line| !line.starts_with('{'));
                message.map_or_else(|| status.to_string(), |line| format!("{line:.300}"))
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {} s", self.within.as_secs()),
        };

        // Scripts and the tools of clouds explain their failure on standard error.
        if let Some(line) = String::from_utf8_lossy(&errors).trim().lines().last() {
            reason += &format!(": {line:.300}");
        }
        Err(HelperFailure { program: self.program.clone(), reason })
    }

    /// Returns the standard output, and leaves the begin of standard error in `errors`.
    async fn exchange(&self, action: &str, input: &str, errors: &mut Vec<u8>) -> io::Result<(ExitStatus, Vec<u8>)> {
        let mut command = Command::new(&self.program);
        command.arg(action).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        let mut helper = command.spawn()?;

        // An agent that the helper starts may keep standard error open, so nothing waits for its end.
        let stderr = helper.stderr.take();
        let read_errors = async {
            if let Some(mut stderr) = stderr {
                (&mut stderr).take(MAX_OUTPUT_BYTES).read_to_end(errors).await?;
                tokio::io::copy(&mut stderr, &mut tokio::io::sink()).await?;
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            failure = read_errors => failure,
            result = output_of(helper, input) => result,
        }
    }
}

async fn output_of(mut helper: Child, input: &str) -> io::Result<(ExitStatus, Vec<u8>)> {
    if let Some(mut stdin) = helper.stdin.take() {
        // A helper that does not read its input says why.
        let _ = stdin.write_all(input.as_bytes()).await;
    }

    let mut output = Vec::new();
    if let Some(stdout) = helper.stdout.take()
        && stdout.take(MAX_OUTPUT_BYTES + 1).read_to_end(&mut output).await? as u64 > MAX_OUTPUT_BYTES
    {
        return Err(io::Error::other("its output exceeds 64 KiB"));
    }
    Ok((helper.wait().await?, output))
}

#[cfg(test)]
mod tests {
    use super::{CredentialHelper, Duration};

    #[tokio::test]
    async fn a_failure_has_the_last_line_of_standard_error() {
        let shell = CredentialHelper { program: "sh".to_owned(), within: Duration::from_secs(60) };
        let result = shell.run("-s", "echo starting >&2; echo 'no such profile' >&2; exit 1").await;
        assert_eq!(result.map_err(|error| error.to_string()), Err("sh: exit status: 1: no such profile".to_owned()));
    }
}
