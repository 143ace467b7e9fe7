//! The clients of the three providers. Only without keys do they read the environment or ask a metadata service.

use crate::credentials::BucketKeys;
use crate::error::{BucketError, BucketFailure};
use crate::names::{BucketProvider, BucketUrl, is_plain};
use crate::transport::{BucketConnector, BucketTransport};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::HttpClient;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::signer::Signer;
use object_store::{ObjectStore, RetryConfig};
use portolan_https::{HttpsClient, IdentityError, NetworkReach, TrustStore};
use portolan_meta::storage::BucketOptions;
use std::sync::Arc;
use url::Url;

/// The interfaces of one bucket.
pub(crate) struct StoreClients {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The same without the bulk delete of S3.
    pub(crate) without_bulk: Arc<dyn ObjectStore>,
    pub(crate) signer: Arc<dyn Signer>,
}

impl StoreClients {
    pub(crate) fn new(url: &BucketUrl, options: &BucketOptions, file: Option<&str>) -> Result<Self, BucketError> {
        let keys = match options.machine_credentials {
            true => None,
            false => Some(BucketKeys::parse(url.provider, file.ok_or(BucketError::NoCredentials)?)?),
        };
        let endpoint = options.endpoint.as_deref().map(endpoint).transpose()?;
        let region = options.bucket_region.as_deref();
        if region.is_some_and(|region| !is_plain(region) || region.len() > 63) {
            return Err(BucketError::Setting("region", "use a name such as eu-west-1".to_owned()));
        }
        Self::build(url, keys, endpoint, region, connector(options)?).map_err(|error| {
            match options.machine_credentials {
                true => BucketError::Setting("machine credentials", BucketFailure::of_error(&error).to_string()),
                // The error of the library may quote a part of the key.
                false => BucketError::Credentials("the key", "is malformed; copy it again from the provider"),
            }
        })
    }

    fn build(
        url: &BucketUrl,
        keys: Option<BucketKeys>,
        endpoint: Option<String>,
        region: Option<&str>,
        connector: BucketConnector,
    ) -> object_store::Result<Self> {
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        match url.provider {
            BucketProvider::S3 => {
                let s3 = keys.map_or_else(AmazonS3Builder::from_env, |keys| {
                    let s3 = AmazonS3Builder::new().with_access_key_id(keys.id).with_secret_access_key(keys.secret);
                    keys.token.into_iter().fold(s3, AmazonS3Builder::with_token)
                });
                let s3 = endpoint.into_iter().fold(s3, |s3, url| s3.with_config(AmazonS3ConfigKey::S3Endpoint, url));
                let s3 = region.into_iter().fold(s3, AmazonS3Builder::with_region).with_bucket_name(&url.name);
                let s3 = s3.with_unsigned_payload(false).with_retry(retry).with_http_connector(connector);
                let without_bulk = Arc::new(s3.clone().with_disable_bulk_delete(true).build()?);
                Ok(Self { without_bulk, ..Self::of(s3.build()?) })
            }
            BucketProvider::Azure => {
                let azure = keys.map_or_else(MicrosoftAzureBuilder::from_env, |keys| {
                    MicrosoftAzureBuilder::new().with_account(keys.id).with_access_key(keys.secret)
                });
                let azure = endpoint.into_iter().fold(azure, MicrosoftAzureBuilder::with_endpoint);
                azure
                    .with_container_name(&url.name)
                    .with_retry(retry)
                    .with_http_connector(connector)
                    .build()
                    .map(Self::of)
            }
            BucketProvider::Google => {
                let google = keys.map_or_else(GoogleCloudStorageBuilder::from_env, |keys| {
                    GoogleCloudStorageBuilder::new().with_service_account_key(keys.secret)
                });
                let google = endpoint.iter().fold(google, |google, url| google.with_base_url(url));
                google
                    .with_bucket_name(&url.name)
                    .with_retry(retry)
                    .with_http_connector(connector)
                    .build()
                    .map(Self::of)
            }
        }
    }

    fn of(client: impl ObjectStore + Signer) -> Self {
        let client = Arc::new(client);
        Self { store: client.clone(), without_bulk: client.clone(), signer: client }
    }
}

/// Normalizes the address of a server. The library panics at the first request to an invalid one.
fn endpoint(text: &str) -> Result<String, BucketError> {
    let is_valid = |url: &Url| {
        let is_plain = url.as_str().len() <= 512 && !url.as_str().contains(['@', '?', '#']);
        matches!(url.scheme(), "http" | "https") && is_plain && url.as_str().parse::<http::Uri>().is_ok()
    };
    let invalid = || BucketError::Setting("endpoint", "use http(s)://HOST[:PORT][/PATH], without keys".to_owned());
    let url = Url::parse(text).ok().filter(is_valid).ok_or_else(invalid)?;
    NetworkReach::Private.check(&url).map_err(|error| BucketError::Setting("endpoint", error.to_string()))?;
    Ok(url.as_str().trim_end_matches('/').to_owned())
}

/// With stored keys, no request reaches a metadata service, whatever the endpoint resolves to.
fn connector(options: &BucketOptions) -> Result<BucketConnector, BucketError> {
    let client = match (options.ca.as_deref(), options.machine_credentials) {
        (ca, false) => HttpsClient::guarded(ca, NetworkReach::Private),
        (Some(pem), true) => TrustStore::from_pem(pem.as_bytes(), "the field `ca`")
            .map_err(IdentityError::from)
            .and_then(|trust| HttpsClient::new(trust, None)),
        // Plain HTTP also works on a system without certificates.
        (None, true) => HttpsClient::new(TrustStore::from_system().unwrap_or_else(|_| TrustStore::empty()), None),
    };
    let client = client.map_err(|error| BucketError::Setting("CA certificates", error.to_string()))?;
    Ok(BucketConnector(HttpClient::new(BucketTransport(client))))
}
