//! The data keys in a backup. They are never removed, because all backups of a target share them.

use super::error::BackupError;
use portolan_api::endpoints::encryption::READ_DATA_KEYS;
use portolan_backup::BackupTarget;
use portolan_cli::client::NodeClient;
use portolan_keyring::DataKey;
use portolan_registry::DataKeysReport;

const FOLDER: &str = "keys";

/// Stores the keys of the cluster that are missing or damaged in the target.
pub(super) async fn store_keys(client: &NodeClient, target: &BackupTarget) -> Result<(), BackupError> {
    let (report, _): (DataKeysReport, _) = client.read(&READ_DATA_KEYS.route.target(&[])).await?;
    let stored: Vec<_> = stored_keys(target).await?.iter().map(DataKey::id).collect();
    for key in report.keys.iter().filter_map(|text| DataKey::import(text)).filter(|key| !stored.contains(&key.id())) {
        target.write_json(&format!("{FOLDER}/{}", key.id().0), &key.export()).await?;
    }
    Ok(())
}

/// Reads the intact keys.
pub(crate) async fn stored_keys(target: &BackupTarget) -> Result<Vec<DataKey>, BackupError> {
    let mut keys = Vec::new();
    for (path, _) in target.list(FOLDER).await? {
        match target.read_description::<String>(&path).await {
            Err(error) if error.is_damage() => eprintln!("portolan: {error}"),
            text => keys.extend(text?.and_then(|text| DataKey::import(&text))),
        }
    }
    Ok(keys)
}
