//! The services that all writers of content share.

use crate::admission::WriteAdmission;
use crate::pull::Pulls;
use crate::uploads::Uploads;
use portolan_registry_base::config::RegistryConfig;
use portolan_registry_base::credentials::CredentialStore;
use portolan_registry_base::layers::LowerLayers;
use portolan_registry_base::state::StateServices;
use portolan_registry_base::tasks::RequestTasks;
use portolan_registry_deletion::gc::GarbageCollection;
use portolan_registry_deletion::lifecycle::{PullTimes, UsageReports};
use std::sync::Arc;

/// What upstreams, scans and gates use of the rest of the registry.
#[derive(Clone)]
pub struct ContentServices {
    pub config: RegistryConfig,
    pub layers: LowerLayers,
    pub state: StateServices,
    pub tasks: RequestTasks,
    pub credentials: Arc<CredentialStore>,
    pub admission: WriteAdmission,
    pub pulls: Arc<Pulls>,
    pub uploads: Arc<Uploads>,
    pub usage: Arc<UsageReports>,
    pub gc: Arc<GarbageCollection>,
    pub pull_times: Arc<PullTimes>,
}
