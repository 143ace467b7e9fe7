//! A server with the API of S3, for tests that read or record the files of a bucket.

use portolan_test_kit::Result;
use portolan_test_kit::faulty_server::FaultyServer;
use std::path::{Path, PathBuf};

const BUCKET: &str = "backups";
const PREFIX: &str = "cluster";
const KEY: &str = "test-key";
const SECRET: &str = "test-secret";

/// A running server. Dropping it stops it.
pub(crate) struct BucketServer {
    /// Requests and faults.
    pub(crate) http: FaultyServer,
    folder: PathBuf,
}

impl BucketServer {
    /// Serves a bucket below a folder.
    pub(crate) async fn start(folder: &Path) -> Result<Self> {
        std::fs::create_dir_all(folder.join(BUCKET))?;
        Ok(Self { http: serve(folder).await?, folder: folder.to_owned() })
    }

    /// The target of a backup in the bucket.
    pub(crate) fn place(&self) -> String {
        format!("s3://{BUCKET}/{PREFIX}")
    }

    /// The folder with the files of that target.
    pub(crate) fn files(&self) -> PathBuf {
        self.folder.join(BUCKET).join(PREFIX)
    }

    /// The content of a file for `--credentials-file`.
    pub(crate) fn credentials() -> String {
        format!("AWS_ACCESS_KEY_ID={KEY}\nAWS_SECRET_ACCESS_KEY={SECRET}\n")
    }

    /// Variables with which `portolan` reaches the bucket.
    pub(crate) fn environment(&self) -> Vec<(&'static str, String)> {
        vec![
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", SECRET.to_owned()),
            ("AWS_REGION", "us-east-1".to_owned()),
            ("AWS_ENDPOINT_URL", format!("http://{}", self.http.address())),
        ]
    }
}

#[cfg(feature = "s3-server")]
async fn serve(folder: &Path) -> Result<FaultyServer> {
    use s3s::config::{S3Config, StaticConfigProvider};
    use std::sync::Arc;

    let files = s3s_fs::FileSystem::new(folder).map_err(|error| format!("{error:?}"))?;
    let mut service = s3s::service::S3ServiceBuilder::new(files);
    service.set_auth(s3s::auth::SimpleAuth::from_single(KEY, SECRET));
    // Nodes that open recorded data have the clock of the recording.
    let mut config = S3Config::default();
    config.presigned_url_max_skew_time_secs = u32::MAX;
    service.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
    FaultyServer::start(service.build()).await
}

#[cfg(not(feature = "s3-server"))]
async fn serve(_: &Path) -> Result<FaultyServer> {
    Err("this test needs an S3 server; run it with `--features portolan-chaos-tests/s3-server`".into())
}
