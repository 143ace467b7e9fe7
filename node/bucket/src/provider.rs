//! The clients of the three providers. Only without keys do they read the environment or ask a metadata service.

use crate::checksum::{ProviderSigner, UploadChecksums};
use crate::credentials::BucketKeys;
use crate::error::{BucketError, BucketFailure};
use crate::names::{BucketProvider, BucketUrl, is_plain};
use crate::transport::{BucketConnector, BucketTransport};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::client::HttpClient;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::multipart::MultipartStore;
use object_store::signer::Signer;
use object_store::{ObjectStore, RetryConfig};
use portolan_https::{HttpsClient, IdentityError, NetworkReach, TrustStore};
use portolan_meta::storage::{BucketOptions, ServerEncryption};
use std::sync::Arc;
use url::Url;

const ENCRYPTION_METHODS: [&str; 3] = ["AES256", "aws:kms", "aws:kms:dsse"];

/// The interfaces of one bucket.
pub(crate) struct StoreClients {
    pub(crate) store: Arc<dyn ObjectStore>,
    /// The same without the bulk delete of S3.
    pub(crate) without_bulk: Arc<dyn ObjectStore>,
    pub(crate) multipart: Arc<dyn MultipartStore>,
    /// The same without the headers of server-side encryption, which S3 refuses in an abort.
    pub(crate) aborts: Arc<dyn MultipartStore>,
    pub(crate) signer: Arc<dyn Signer>,
    /// For the requests that the library lacks.
    pub(crate) http: HttpClient,
}

impl StoreClients {
    pub(crate) fn new(url: &BucketUrl, options: &BucketOptions, file: Option<&str>) -> Result<Self, BucketError> {
        let keys = match options.machine_credentials {
            true => None,
            false => Some(BucketKeys::parse(url.provider, file.ok_or(BucketError::NoCredentials)?)?),
        };
        let mut endpoint = options.endpoint.as_deref().map(endpoint).transpose()?;
        if options.bucket_region.as_deref().is_some_and(|region| !is_plain(region) || region.len() > 63) {
            return Err(BucketError::Setting("region", "use a name such as eu-west-1".to_owned()));
        }
        if url.provider != BucketProvider::S3 && (options.is_virtual_hosted || options.server_encryption.is_some()) {
            return Err(BucketError::Setting("options", "only s3:// has --addressing and --sse".to_owned()));
        }
        options.server_encryption.iter().try_for_each(check_encryption)?;
        if options.is_virtual_hosted {
            endpoint = endpoint.map(|server| virtual_host(&server, &url.name)).transpose()?;
        }
        let checksums = UploadChecksums::default();
        let http = HttpClient::new(BucketTransport { client: client(options)?, checksums: checksums.clone() });
        let setup = ClientSetup { url, options, keys, endpoint, http, checksums };
        let built = match url.provider {
            BucketProvider::S3 => setup.s3(),
            BucketProvider::Azure => setup.azure(),
            BucketProvider::Google => setup.google(),
        };
        built.map_err(|error| match options.machine_credentials {
            true => BucketError::Setting("machine credentials", BucketFailure::of_error(&error).to_string()),
            // The error of the library may quote a part of the key.
            false => BucketError::Credentials("the key", "is malformed; copy it again from the provider"),
        })
    }

    fn of(client: impl ObjectStore + MultipartStore + Signer, http: HttpClient) -> Self {
        let client = Arc::new(client);
        Self {
            store: client.clone(),
            without_bulk: client.clone(),
            multipart: client.clone(),
            aborts: client.clone(),
            signer: client,
            http,
        }
    }
}

/// The checked settings of a client.
struct ClientSetup<'a> {
    url: &'a BucketUrl,
    options: &'a BucketOptions,
    keys: Option<BucketKeys>,
    endpoint: Option<String>,
    http: HttpClient,
    checksums: UploadChecksums,
}

impl ClientSetup<'_> {
    /// Needs no checksum, because the signature covers the payload.
    fn s3(self) -> object_store::Result<StoreClients> {
        let s3 = self.keys.map_or_else(AmazonS3Builder::from_env, |keys| {
            let s3 = AmazonS3Builder::new().with_access_key_id(keys.id).with_secret_access_key(keys.secret);
            keys.token.into_iter().fold(s3, AmazonS3Builder::with_token)
        });
        let s3 = self.endpoint.into_iter().fold(s3, |s3, url| s3.with_config(AmazonS3ConfigKey::S3Endpoint, url));
        let s3 = self.options.bucket_region.iter().fold(s3, AmazonS3Builder::with_region);
        let mut s3 = s3.with_bucket_name(&self.url.name).with_unsigned_payload(false).with_retry(no_retries());
        s3 = s3.with_http_connector(BucketConnector(self.http.clone()));
        if self.options.is_virtual_hosted {
            s3 = s3.with_virtual_hosted_style_request(true);
        }
        let deleting = Arc::new(s3.clone().with_disable_bulk_delete(true).build()?);
        if let Some(ServerEncryption { method, key }) = &self.options.server_encryption {
            s3 = s3.with_config("aws_server_side_encryption".parse()?, method);
            if let Some(key) = key {
                s3 = s3.with_config("aws_sse_kms_key_id".parse()?, key);
            }
        }
        Ok(StoreClients {
            without_bulk: deleting.clone(),
            aborts: deleting,
            ..StoreClients::of(s3.build()?, self.http)
        })
    }

    fn azure(self) -> object_store::Result<StoreClients> {
        let azure = self.keys.map_or_else(MicrosoftAzureBuilder::from_env, |keys| {
            MicrosoftAzureBuilder::new().with_account(keys.id).with_access_key(keys.secret)
        });
        let azure = self.endpoint.into_iter().fold(azure, MicrosoftAzureBuilder::with_endpoint);
        let azure = azure.with_container_name(&self.url.name).with_retry(no_retries());
        let azure = azure.with_http_connector(BucketConnector(self.http.clone())).build()?;
        self.checksums.enable(ProviderSigner::Azure(Arc::downgrade(azure.credentials())));
        Ok(StoreClients::of(azure, self.http))
    }

    fn google(self) -> object_store::Result<StoreClients> {
        let google = self.keys.map_or_else(GoogleCloudStorageBuilder::from_env, |keys| {
            GoogleCloudStorageBuilder::new().with_service_account_key(keys.secret)
        });
        let google = self.endpoint.iter().fold(google, |google, url| google.with_base_url(url));
        let google = google.with_bucket_name(&self.url.name).with_retry(no_retries());
        let google = google.with_http_connector(BucketConnector(self.http.clone())).build()?;
        self.checksums.enable(ProviderSigner::Bearer);
        Ok(StoreClients::of(google, self.http))
    }
}

fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn check_encryption(encryption: &ServerEncryption) -> Result<(), BucketError> {
    let is_header = |key: &String| key.len() <= 2_048 && key.bytes().all(|byte| byte.is_ascii_graphic());
    let problem = match &encryption.key {
        _ if !ENCRYPTION_METHODS.contains(&encryption.method.as_str()) => "use AES256, aws:kms or aws:kms:dsse",
        Some(_) if encryption.method == "AES256" => "AES256 has no KMS key; use aws:kms, or omit the key",
        Some(key) if !is_header(key) => "give the id or the ARN of a KMS key",
        _ => return Ok(()),
    };
    Err(BucketError::Setting("server-side encryption", problem.to_owned()))
}

/// Puts the name of a bucket before the host of its server.
fn virtual_host(server: &str, bucket: &str) -> Result<String, BucketError> {
    if Url::parse(server).is_ok_and(|url| url.domain().is_none()) {
        return Err(BucketError::Setting("endpoint", "a virtual-hosted address needs a host name".to_owned()));
    }
    endpoint(&server.replacen("://", &format!("://{bucket}."), 1))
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
fn client(options: &BucketOptions) -> Result<HttpsClient, BucketError> {
    let client = match (options.ca.as_deref(), options.machine_credentials) {
        (ca, false) => HttpsClient::guarded(ca, NetworkReach::Private),
        (Some(pem), true) => TrustStore::from_pem(pem.as_bytes(), "the field `ca`")
            .map_err(IdentityError::from)
            .and_then(|trust| HttpsClient::new(trust, None)),
        // Plain HTTP also works on a system without certificates.
        (None, true) => HttpsClient::new(TrustStore::from_system().unwrap_or_else(|_| TrustStore::empty()), None),
    };
    client.map_err(|error| BucketError::Setting("CA certificates", error.to_string()))
}
