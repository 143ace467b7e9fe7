//! The logins that docker stores: in its configuration file, or with the credential helper that this file names.

use data_encoding::BASE64;
pub use portolan_https::DockerLogin;
use portolan_https::{CredentialHelper, HelperFailure};
use serde_json::{Map, Value, json};
use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time limit for a credential helper, which may ask the user to unlock a keychain.
const HELPER_TIMEOUT: Duration = Duration::from_secs(60);
/// Key of the logins in the file.
const LOGINS: &str = "auths";

/// Why the logins of docker cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DockerConfigError {
    /// The folder of the file is unknown.
    #[error("cannot find the configuration of docker: set HOME or DOCKER_CONFIG")]
    NoFolder,
    /// The file cannot be read or written.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The credential helper failed.
    #[error(transparent)]
    Helper(#[from] HelperFailure),
}

/// The configuration of docker.
pub struct DockerConfig {
    path: PathBuf,
    content: Map<String, Value>,
}

impl DockerConfig {
    /// Reads the file, which may be missing: `config.json` in `$DOCKER_CONFIG`, or in `~/.docker`.
    ///
    /// # Errors
    /// Fails if the file cannot be read, or is not a JSON object.
    pub fn read() -> Result<Self, DockerConfigError> {
        Self::read_from(&Self::folder().ok_or(DockerConfigError::NoFolder)?)
    }

    /// The folder of the file; `None` if the environment names none.
    #[must_use]
    pub fn folder() -> Option<PathBuf> {
        variable("DOCKER_CONFIG").or_else(|| Some(variable("HOME")?.join(".docker")))
    }

    fn read_from(folder: &Path) -> Result<Self, DockerConfigError> {
        Self::read_file(folder.join("config.json"))
    }

    /// The configuration of docker, then the files of podman, skopeo and buildah, which have its format.
    pub fn read_all() -> impl Iterator<Item = Result<Self, DockerConfigError>> {
        let runtime = variable("XDG_RUNTIME_DIR").map(|folder| folder.join("containers/auth.json"));
        let runtime = runtime.or_else(|| {
            let user = std::fs::metadata("/proc/self").ok()?.uid();
            Some(format!("/run/containers/{user}/auth.json").into())
        });
        let lasting = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
        let others =
            [variable("REGISTRY_AUTH_FILE"), runtime, lasting.map(|folder| folder.join("containers/auth.json"))];
        [Self::read()].into_iter().chain(others.into_iter().flatten().filter(|path| path.exists()).map(Self::read_file))
    }

    fn read_file(path: PathBuf) -> Result<Self, DockerConfigError> {
        let content = match std::fs::read(&path) {
            Ok(text) => serde_json::from_slice(&text).map_err(io::Error::from),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Map::new()),
            Err(error) => Err(error),
        };
        match content {
            Ok(content) => Ok(Self { path, content }),
            Err(source) => Err(DockerConfigError::File { path, source }),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The login for a registry, `host` or `host:port`.
    ///
    /// # Errors
    /// Fails if the credential helper does.
    pub async fn login(&self, registry: &str) -> Result<Option<DockerLogin>, DockerConfigError> {
        match self.helper(registry) {
            Some(helper) => Ok(helper.get(registry).await?),
            None => Ok(self.stored_login(registry)),
        }
    }

    /// Stores a secret or a sign-in token as the password. Jib, OpenTofu and others ignore the field for tokens.
    ///
    /// # Errors
    /// Fails if the helper fails, or the file cannot be written.
    pub async fn store_password(self, registry: &str, name: &str, password: &str) -> Result<(), DockerConfigError> {
        if let Some(helper) = self.helper(registry) {
            helper.store(registry, name, password).await?;
            return self.insert(registry, json!({}));
        }
        self.insert(registry, json!({ "auth": BASE64.encode(format!("{name}:{password}").as_bytes()) }))
    }

    /// Removes the login for a registry. Returns whether there was one.
    ///
    /// # Errors
    /// Fails if the helper fails, or the file cannot be written.
    pub async fn remove_login(&mut self, registry: &str) -> Result<bool, DockerConfigError> {
        if self.login(registry).await?.is_none() {
            return Ok(false);
        }

        if let Some(helper) = self.helper(registry) {
            helper.erase(registry).await?;
        }
        if let Some(Value::Object(logins)) = self.content.get_mut(LOGINS) {
            logins.retain(|key, _| !host_of(key).eq_ignore_ascii_case(registry));
        }
        self.write().map_err(|source| DockerConfigError::File { path: self.path.clone(), source })?;
        Ok(true)
    }

    fn insert(mut self, registry: &str, login: Value) -> Result<(), DockerConfigError> {
        match self.content.entry(LOGINS).or_insert_with(|| json!({})) {
            Value::Object(logins) => logins.insert(registry.to_owned(), login),
            other => Some(std::mem::replace(other, json!({ registry: login }))),
        };
        self.write().map_err(|source| DockerConfigError::File { path: self.path.clone(), source })
    }

    fn write(&self) -> io::Result<()> {
        if let Some(folder) = self.path.parent() {
            DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        }
        // The file may be a link into a repository of settings.
        let path = self.path.canonicalize().unwrap_or_else(|_| self.path.clone());
        portolan_durable::replace_json(&path, &self.content)
    }

    /// The program that has the login for a registry; `None` if the file itself has it.
    fn helper(&self, registry: &str) -> Option<CredentialHelper> {
        let of_registry = self.content.get("credHelpers").and_then(|helpers| helpers.get(registry));
        let name = of_registry.or_else(|| self.content.get("credsStore"))?.as_str()?;
        (!name.is_empty()).then(|| CredentialHelper::new(name, HELPER_TIMEOUT))
    }

    fn stored_login(&self, registry: &str) -> Option<DockerLogin> {
        let logins = self.content.get(LOGINS)?.as_object()?;
        let same_host =
            || logins.iter().find(|(key, _)| host_of(key).eq_ignore_ascii_case(registry)).map(|(_, login)| login);
        let login = logins.get(registry).or_else(same_host)?;
        if let Some(token) = login["identitytoken"].as_str().filter(|token| !token.is_empty()) {
            return Some(DockerLogin::Token(token.to_owned()));
        }
        let pair = String::from_utf8(BASE64.decode(login["auth"].as_str()?.as_bytes()).ok()?).ok()?;
        let (name, password) = pair.split_once(':').filter(|(_, password)| !password.is_empty())?;
        Some(DockerLogin::Password { name: name.to_owned(), password: password.to_owned() })
    }
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The host of a key, which may be a URL.
fn host_of(key: &str) -> &str {
    let address = key.split_once("://").map_or(key, |(_, address)| address);
    address.split('/').next().unwrap_or_default()
}

/// Names under which docker may have stored a login for a node, the usual one first. The two names of this machine
/// stand for each other. A default port is in the name only if the user has typed it.
pub fn registry_names(host: &str, port: u16) -> Vec<String> {
    let hosts = match host {
        "localhost" => vec![host.to_owned(), "127.0.0.1".to_owned()],
        "127.0.0.1" | "::1" => vec![bracketed(host), "localhost".to_owned()],
        _ => vec![bracketed(host)],
    };
    let with_port: Vec<String> = hosts.iter().map(|host| format!("{host}:{port}")).collect();
    if matches!(port, 80 | 443) { [hosts, with_port].concat() } else { with_port }
}

fn bracketed(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DockerConfig, DockerLogin, registry_names};
    use serde_json::{Value, json};
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    fn config(folder: &Path, content: &Value) -> DockerConfig {
        std::fs::write(folder.join("config.json"), content.to_string()).unwrap();
        DockerConfig::read_from(folder).unwrap()
    }

    /// The login as one text.
    async fn login(config: &DockerConfig, registry: &str) -> Option<String> {
        config.login(registry).await.unwrap().map(|login| match login {
            DockerLogin::Password { name, password } => format!("{name}:{password}"),
            DockerLogin::Token(token) => token,
        })
    }

    #[tokio::test]
    async fn logins_in_the_file_are_found_by_their_host() {
        let folder = tempfile::tempdir().unwrap();
        let content = json!({ "auths": {
            "eu.example.org": { "auth": "YWxpY2U6czNjcmV0OjE=" },
            "https://US.example.org/v1/": { "auth": "Ym9iOng=" },
            "localhost:5001": { "auth": "YWxpY2U6", "identitytoken": "a.b.c" },
            "empty.example.org": {},
            "broken.example.org": { "auth": "%" },
        } });
        let config = config(folder.path(), &content);
        for (registry, expected) in [
            ("eu.example.org", Some("alice:s3cret:1")),
            ("us.example.org", Some("bob:x")),
            ("localhost:5001", Some("a.b.c")),
            ("localhost", None),
            ("empty.example.org", None),
            ("broken.example.org", None),
        ] {
            assert_eq!(login(&config, registry).await.as_deref(), expected, "{registry}");
        }
        let missing = DockerConfig::read_from(&folder.path().join("none")).unwrap();
        assert_eq!(login(&missing, "eu.example.org").await, None);
    }

    #[tokio::test]
    async fn a_stored_token_keeps_the_other_settings_and_is_private() {
        let folder = tempfile::tempdir().unwrap();
        let before = json!({ "auths": { "other": { "auth": "Ym9iOng=" } }, "psFormat": "table" });
        config(folder.path(), &before).store_password("eu.example.org", "alice", "a.b.c").await.unwrap();
        let after = DockerConfig::read_from(folder.path()).unwrap();
        assert_eq!(login(&after, "eu.example.org").await.as_deref(), Some("alice:a.b.c"));
        assert_eq!(
            (login(&after, "other").await.as_deref(), &after.content["psFormat"]),
            (Some("bob:x"), &json!("table"))
        );
        let mode = std::fs::metadata(folder.path().join("config.json")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let new = DockerConfig::read_from(&folder.path().join("new")).unwrap();
        new.store_password("eu.example.org", "alice", "a.b.c").await.unwrap();
        assert!(folder.path().join("new/config.json").exists());
    }

    #[tokio::test]
    async fn a_missing_helper_is_an_error_that_names_it() {
        let folder = tempfile::tempdir().unwrap();
        let content = json!({ "credsStore": "of-nobody", "credHelpers": { "eu.example.org": "of-eu" } });
        let config = config(folder.path(), &content);
        for (registry, program) in
            [("eu.example.org", "docker-credential-of-eu: "), ("us.example.org", "docker-credential-of-nobody: ")]
        {
            let error = config.login(registry).await.err().unwrap().to_string();
            assert!(error.starts_with(program), "{error}");
        }
    }

    #[test]
    fn docker_may_omit_the_default_ports() {
        for (host, port, expected) in [
            ("eu.example.org", 443, &["eu.example.org", "eu.example.org:443"][..]),
            ("eu.example.org", 5000, &["eu.example.org:5000"]),
            ("127.0.0.1", 5001, &["127.0.0.1:5001", "localhost:5001"]),
            ("localhost", 80, &["localhost", "127.0.0.1", "localhost:80", "127.0.0.1:80"]),
            ("2001:db8::1", 5000, &["[2001:db8::1]:5000"]),
        ] {
            assert_eq!(registry_names(host, port), expected, "{host}:{port}");
        }
    }
}
