//! Checks `[encryption]`. Only a start and a reload read the key.

use super::load::Settings;
use super::master_key::MasterKeySource;
use super::pem::is_world_readable;
use super::tables::EncryptionTable;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

pub(super) fn check(settings: &mut Settings, table: &EncryptionTable, data_dir: Option<&Path>) -> MasterKeySource {
    let (file_key, command_key) = ("encryption.key_file", "encryption.key_command");
    let EncryptionTable { key_file, key_command } = table;
    let source = MasterKeySource::choose(key_file.clone(), key_command.clone(), settings.credentials.clone());
    if key_command.as_ref().is_some_and(|command| command.trim().is_empty()) {
        settings.add_problem(command_key, "must not be empty");
    } else if key_command.is_some() && key_file.is_some() {
        settings.add_secret_problem(command_key, &format!("must not be set together with {file_key}"));
    }
    let (Some(file), Some(data_dir)) = (key_file, data_dir) else { return source };
    if !file.is_absolute() {
        settings.add_secret_problem(file_key, "must be the absolute path of a file, not its content");
    } else if let Some(reason) = source.misplacement(data_dir) {
        settings.add_problem(file_key, reason);
    }
    if is_world_readable(file) {
        settings.warn(file_key, &format!("every user of this machine can read it; run chmod o= {}", file.display()));
    }
    let device = |path: &Path| Some(path.metadata().ok()?.dev());
    if device(file).is_some() && device(file) == data_dir.ancestors().find_map(device) {
        settings.warn(file_key, "it is on the same file system as the data folder, so a stolen disk has the key too");
    }
    source
}
