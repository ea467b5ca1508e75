//! `cluster env`: prints the endpoint and access key with which S3 clients use a local cluster.

use crate::view::output::{Format, show};
use dfs_client::failure::Failure;
use dfs_client::s3::REGION;
use dfs_lab::launcher::{DEV_USER, LocalS3};
use schemars::JsonSchema;
use serde::Serialize;

/// The output of `cluster env`.
#[derive(Serialize, JsonSchema)]
pub struct LocalS3Report {
    /// The URL of the first gateway that is running, or else of the first one.
    endpoint: String,
    /// The URLs of all gateways.
    endpoints: Vec<String>,
    /// The region for which requests are signed.
    region: &'static str,
    /// The user to whom the access key belongs.
    user: &'static str,
    /// The id of the access key.
    access_key_id: String,
    /// The secret of the access key.
    secret_access_key: String,
}

/// Prints the S3 settings as shell `export` lines, or as JSON.
pub fn print(s3: &LocalS3, format: Format) -> Result<(), Failure> {
    let report = || LocalS3Report {
        endpoint: s3.endpoint().to_string(),
        endpoints: s3.endpoints.iter().map(ToString::to_string).collect(),
        region: REGION,
        user: DEV_USER,
        access_key_id: s3.credentials.id.to_string(),
        secret_access_key: s3.credentials.secret.reveal().to_owned(),
    };
    show(format == Format::Json, report, || s3.credentials.exports(&s3.endpoint().to_string()))
}
