//! A page of the catalog, of tags or of referrers at an upstream.

use portolan_oci::Descriptor;
use portolan_registry_base::error::UpstreamError;
use serde::Deserialize;
use serde::de::IgnoredAny;

#[derive(Deserialize)]
pub(crate) struct ForeignPage {
    pub(crate) repositories: Option<Vec<String>>,
    pub(crate) tags: Option<Vec<String>>,
    pub(crate) manifests: Option<Vec<Descriptor>>,
    errors: Option<Vec<IgnoredAny>>,
}

impl ForeignPage {
    pub(crate) fn parse(body: &[u8]) -> Result<Self, UpstreamError> {
        let page: Self =
            serde_json::from_slice(body).map_err(|error| UpstreamError::Failed(format!("invalid list: {error}")))?;
        if page.errors.as_ref().is_some_and(|errors| !errors.is_empty()) {
            return Err(UpstreamError::failed("it sends errors instead of a list"));
        }
        Ok(page)
    }
}
