//! Arguments of `portolan storage`.

use super::arguments::{MergeArgs, QueryArgs, region};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Args, Subcommand};
use std::path::PathBuf;

/// The subcommands of `portolan storage`.
#[derive(Debug, Subcommand)]
pub enum StorageAction {
    /// Move the blobs of a region to a bucket or to its disks, or change the options of its bucket
    Set(Box<StorageSetArgs>),
    /// Show where each region stores its blobs; exit with 1 if a node cannot use its bucket
    Status(QueryArgs),
}

/// A bucket, and how the nodes reach it.
#[derive(Clone, Debug, Default, Args)]
pub struct BucketArgs {
    /// Bucket in which the region stores its blobs: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX
    #[arg(long, value_name = "URL")]
    pub bucket: Option<String>,
    /// File with the access keys for --bucket, as NAME=value lines. For gs://, give the JSON key file of a service
    /// account
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub credentials_file: Option<PathBuf>,
    /// URL of the server that hosts --bucket [default: the endpoint of the cloud provider]
    #[arg(long, value_name = "URL", requires = "bucket")]
    pub endpoint: Option<String>,
    /// Region of an S3 --bucket as the storage provider names it, not a region of the cluster [default: us-east-1]
    #[arg(long, value_name = "NAME", requires = "bucket")]
    pub bucket_region: Option<String>,
    /// CA certificates (PEM) that verify the server of --bucket [default: system store]
    #[arg(long, value_name = "FILE", requires = "bucket")]
    pub ca_file: Option<PathBuf>,
    /// With on, nodes redirect clients to the bucket for blobs of 1 MiB or more [default: off]
    #[arg(long, value_name = "MODE", requires = "bucket")]
    #[arg(value_parser = PossibleValuesParser::new(["on", "off"]).map(|mode| mode == "on"))]
    pub redirect: Option<bool>,
    /// Where requests to S3 put the bucket name: path puts it in the URL path, virtual in the host name [default: path]
    #[arg(long = "addressing", value_name = "STYLE", requires = "bucket")]
    #[arg(value_parser = PossibleValuesParser::new(["path", "virtual"]).map(|style| style == "virtual"))]
    pub virtual_hosted: Option<bool>,
    /// Server-side encryption that each write requests from S3 [default: none]
    #[arg(long, value_name = "METHOD", requires = "bucket")]
    #[arg(value_parser = PossibleValuesParser::new(["none", "AES256", "aws:kms", "aws:kms:dsse"])
        .map(|method| if method == "none" { String::new() } else { method }))]
    pub sse: Option<String>,
    /// Id or ARN of the KMS key for --sse aws:kms [default: the default key of the bucket]
    #[arg(long, value_name = "KEY", requires = "sse")]
    pub sse_kms_key: Option<String>,
}

/// Arguments of `portolan storage set`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("store").args(["bucket", "disks"]).required(true))]
#[command(after_help = "The credentials file sets AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY,
or AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY.
If the region already has the bucket, omitted options keep their values. A new S3 bucket keeps only --sse and its key.

Examples:
  portolan storage set eu-west --bucket s3://images/eu-west --credentials-file keys --wait
  portolan storage set eu-west --disks --wait")]
pub struct StorageSetArgs {
    /// Region of the cluster
    #[arg(value_name = "REGION", value_parser = region)]
    pub(crate) region: String,
    #[command(flatten)]
    pub(crate) target: BucketArgs,
    /// Let each node use the credentials in its environment, or those of its cloud machine
    #[arg(long, requires = "bucket", conflicts_with_all = ["credentials_file", "disks"])]
    pub(crate) machine_credentials: bool,
    /// Store the blobs on the disks of the nodes, and delete them from the bucket
    #[arg(long, conflicts_with = "BucketArgs")]
    pub(crate) disks: bool,
    /// With --disks: forget the bucket without reading it; blobs without another copy are lost
    #[arg(long, conflicts_with = "bucket")]
    pub(crate) abandon: bool,
    /// Take over the bucket from another instance of this cluster, such as the original of a copied data folder; stop
    /// that instance first
    #[arg(long, requires = "bucket", conflicts_with = "disks")]
    pub(crate) take_over: bool,
    /// Move the blobs, or change the endpoint, even if blobs that have no other copy are missing from the bucket; these
    /// blobs are lost
    #[arg(long, conflicts_with = "abandon")]
    pub(crate) accept_loss: bool,
    /// Do not ask for a confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Check whether the change is possible, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Show the progress until all blobs have moved off the previous bucket or disks
    #[arg(long)]
    pub(crate) wait: bool,
    #[command(flatten)]
    pub(crate) merging: MergeArgs,
    #[command(flatten)]
    pub(crate) query: QueryArgs,
}
