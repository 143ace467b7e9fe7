//! `portolan dev --access`: a user with the role admin, and the mode `enforce`.

use crate::commands::local_cluster::NodePlan;
use portolan_api::endpoints::access::{READ_ACCESS, SET_ACCESS};
use portolan_api::endpoints::principals::{CREATE_SECRET, CREATE_USER};
use portolan_cli::client::{ClientError, NodeClient};
use portolan_cli::commands::roles::grant_everywhere;
use portolan_cli::credentials::ClientCredential;
use portolan_config::own_address::plain_server;
use portolan_process::error::CommandError;
use portolan_registry::{AccessMode, AccessSettings, PrincipalRequest, Role, SecretRequest, SecretSettings};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;

/// Name of the user.
const NAME: &str = "admin";
/// Time limit for the changes. A new cluster may change its leader meanwhile.
const LIMIT: Duration = Duration::from_secs(30);
/// Pause before a failed attempt is repeated.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The admin of the cluster, as in `admin.json` in its data folder.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct DevAdmin {
    pub(crate) name: String,
    pub(crate) secret: String,
}

impl DevAdmin {
    /// Reads the admin that an earlier start has created.
    ///
    /// # Errors
    /// Fails if the file is damaged or cannot be read.
    pub(crate) fn load(data: &Path) -> Result<Option<Self>, CommandError> {
        let path = file(data);
        portolan_durable::load_json(&path).map_err(CommandError::file(&path))
    }

    fn save(&self, data: &Path) -> Result<(), CommandError> {
        let path = file(data);
        portolan_durable::replace_json(&path, self).map_err(CommandError::file(&path))
    }

    /// The credentials of the admin.
    pub(crate) fn credential(&self) -> ClientCredential {
        ClientCredential::password(&self.name, &self.secret)
    }
}

fn file(data: &Path) -> PathBuf {
    data.join("admin.json")
}

/// Creates the admin and enforces access control, unless an earlier start has done that. Returns the admin.
///
/// # Errors
/// Fails if a node refuses a change, or if the cluster does not answer in time.
pub(crate) async fn enforce(data: &Path, node: &NodePlan) -> Result<DevAdmin, CommandError> {
    let deadline = Instant::now() + LIMIT;
    loop {
        match try_enforce(data, node).await {
            Err(CommandError::Client(error)) if error.is_temporary() && Instant::now() < deadline => {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// One attempt. It continues where an interrupted one has ended.
async fn try_enforce(data: &Path, node: &NodePlan) -> Result<DevAdmin, CommandError> {
    let client = NodeClient::signed_in(&plain_server(node.public), admin_token(node)?)?;
    let known = DevAdmin::load(data)?;
    let access = client.call(&READ_ACCESS, &[]).strict().await?.data;
    let admin = match known {
        Some(admin) if access.mode == AccessMode::Enforce => return Ok(admin),
        Some(admin) => admin,
        None => {
            let admin = DevAdmin { name: NAME.to_owned(), secret: new_secret(&client).await? };
            admin.save(data)?;
            admin
        }
    };
    grant_everywhere(&client, &admin.name, Role::Admin).await?;
    let settings = AccessSettings { mode: AccessMode::Enforce, cut_off_limit_ms: access.cut_off_limit_ms };
    client.call(&SET_ACCESS, &[]).body(&settings).await?;
    Ok(admin)
}

/// The admin token of a node, which permits everything but pulls and pushes.
///
/// # Errors
/// Fails if the file cannot be read, or has no token.
pub(super) fn admin_token(node: &NodePlan) -> Result<ClientCredential, CommandError> {
    let path = node.folder.join("admin.token");
    let text = std::fs::read_to_string(&path).map_err(CommandError::file(&path))?;
    ClientCredential::token(&text, path.display().to_string())
        .map_err(|reason| CommandError::file(&path)(io::Error::other(reason)))
}

/// Creates the user, or another secret if the file with the first one is lost.
async fn new_secret(client: &NodeClient) -> Result<String, CommandError> {
    let secret = Some(SecretSettings::default());
    let wanted = PrincipalRequest { name: NAME.to_owned(), secret, ..PrincipalRequest::default() };
    let change = match client.call(&CREATE_USER, &[]).body(&wanted).await {
        Err(ClientError::Refused { status: 409, .. }) => {
            let wanted = SecretRequest { principal: Some(NAME.to_owned()), ..SecretRequest::default() };
            client.call(&CREATE_SECRET, &[]).body(&wanted).await?
        }
        created => created?,
    };
    let missing = || CommandError::file("the response")(io::Error::other("it has no secret"));
    change.data.secret.ok_or_else(missing)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test, as it should")]

    use super::{DevAdmin, enforce};
    use crate::commands::local_cluster::NodePlan;
    use parking_lot::Mutex;
    use portolan_cli::fake_node::{error_body, serve};
    use portolan_meta::row::NodeRole;
    use serde_json::{Value, json};
    use std::path::Path;
    use std::sync::Arc;

    fn node(folder: &Path, address: &str) -> NodePlan {
        std::fs::write(folder.join("admin.token"), "t0ken\n").unwrap();
        let public = address.parse().unwrap();
        let (name, region, launcher) = ("eu-1".to_owned(), "eu".to_owned(), Vec::new());
        NodePlan {
            id: 1,
            name,
            region,
            role: NodeRole::Full,
            public,
            peer: public,
            ops: public,
            folder: folder.to_owned(),
            launcher,
        }
    }

    fn principal() -> Value {
        json!({"name": "admin", "kind": "user", "enabled": true, "home": null, "provider": null, "certificate": null,
            "has_password": false, "secrets": [], "identities": [], "groups": [], "members": null, "created_at": "",
            "created_by": ""})
    }

    #[tokio::test]
    async fn an_interrupted_start_continues_and_a_later_one_has_the_same_secret() {
        let folder = tempfile::tempdir().unwrap();
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let access = |mode: &str| {
            json!({"mode": mode, "cluster_id": "c", "node": "eu-1", "node_id": 1, "cut_off_limit_ms": null,
                "providers": []})
        };
        let address = serve(move |request| {
            let mut seen = seen.lock();
            seen.push(request.line.clone());
            let is_enforced = seen.iter().any(|line| line == "PUT /api/v1/access");
            let change = json!({"name": "admin", "secret": "ptl_2", "unconfirmed": [], "pending": false,
                "principal": principal()});
            match request.line.as_str() {
                "GET /api/v1/access" => (200, access(if is_enforced { "enforce" } else { "open" }).to_string()),
                // An earlier start has created the user, and has lost its secret.
                "POST /api/v1/users" => (409, error_body("ACCESS_UNFIT", "another user is named admin")),
                "POST /api/v1/secrets" => (200, change.to_string()),
                "PUT /api/v1/roles" if seen.len() < 6 => (503, error_body("UNAVAILABLE", "no leader")),
                "PUT /api/v1/roles" => (200, json!({"grants": [], "unconfirmed": []}).to_string()),
                _ => (200, json!({"access": access("enforce"), "unconfirmed": []}).to_string()),
            }
        });
        let node = node(folder.path(), &address);
        assert_eq!(enforce(folder.path(), &node).await.unwrap().secret, "ptl_2");
        let changes = || requests.lock().iter().filter(|line| !line.starts_with("GET ")).count();
        let before = changes();
        assert_eq!(enforce(folder.path(), &node).await.unwrap().secret, "ptl_2");
        assert_eq!(changes(), before, "an enforced cluster needs no change");
        assert_eq!(DevAdmin::load(folder.path()).unwrap().unwrap().name, "admin");
    }
}
