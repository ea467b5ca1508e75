//! `s3 presign`: signs a URL for one object. It sends no request.

use crate::command::runtime::run;
use crate::verb::lab::cluster::DirectoryArgs;
use crate::view::output::print;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::s3::{Credentials, Endpoint, REGION, Request, object_path, presign, validity};
use dfs_client::{World, advice};
use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

const EXAMPLES: &str = "\
Examples:
  dfs-cli s3 presign photos/cat.jpg
  curl -T dog.jpg \"$(dfs-cli s3 presign photos/dog.jpg --put --expires 10min)\"

With --endpoint or AWS_ENDPOINT_URL, the command signs with the key in AWS_ACCESS_KEY_ID and \
AWS_SECRET_ACCESS_KEY. Otherwise it uses the local cluster's gateway and the dev user's key. The \
URL stops working when the key is revoked.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct PresignArgs {
    /// The object; it need not exist yet
    #[arg(value_name = "BUCKET/KEY", value_parser = object_path)]
    object: String,
    /// Sign a URL that writes the object, instead of one that reads it
    #[arg(long)]
    put: bool,
    /// How long the URL is valid, at most 7d
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = validity)]
    expires: Duration,
    /// URL of the gateway [default: $AWS_ENDPOINT_URL, or the local cluster's gateway]
    #[arg(long, value_name = "URL", conflicts_with_all = ["cluster", "dir"])]
    endpoint: Option<Endpoint>,
    /// Region of the gateway
    #[arg(long, default_value = REGION)]
    region: String,
    #[command(flatten)]
    directory: DirectoryArgs,
}

impl PresignArgs {
    pub fn run(self) -> Result<(), Failure> {
        run(async |world| {
            let (endpoint, credentials) = self.gateway(&world)?;
            let request = Request::new(if self.put { "PUT" } else { "GET" }, &self.object);
            let url = presign(
                request,
                &endpoint,
                &self.region,
                &credentials,
                world.wall_clock.now(),
                self.expires,
            );
            print(url + "\n")
        })
    }

    /// Returns the gateway's URL and the access key to sign with.
    ///
    /// With an explicit endpoint, the key comes from the `AWS_*` variables. Otherwise both come
    /// from the local cluster, and those variables are ignored: they may hold another service's
    /// key.
    fn gateway(&self, world: &World) -> Result<(Endpoint, Credentials), Failure> {
        let endpoint = match &self.endpoint {
            // The environment variable applies only without `--endpoint`, `--cluster` and `--dir`.
            None if !self.directory.has_option() => variable("AWS_ENDPOINT_URL")?,
            option => option.clone(),
        };

        let Some(endpoint) = endpoint else {
            let s3 = self.directory.launcher(world).and_then(|launcher| launcher.s3());
            let s3 = s3.map_err(|failure| {
                failure
                    .hint(advice!("specify a gateway with --endpoint; see {}", "s3 presign --help"))
            })?;
            return Ok((s3.endpoint(), s3.credentials));
        };

        match (variable("AWS_ACCESS_KEY_ID")?, variable("AWS_SECRET_ACCESS_KEY")?) {
            (Some(id), Some(secret)) => Ok((endpoint, Credentials { id, secret })),
            _ => Err(Failure::usage("AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY must be set")
                .hint(advice!("{} prints them", "s3 key create"))),
        }
    }
}

/// Parses an environment variable, unless it is absent or empty.
fn variable<T: FromStr<Err: Display>>(name: &str) -> Result<Option<T>, Failure> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty());
    let result = value.map(|value| value.to_string_lossy().parse()).transpose();
    result.map_err(|error| Failure::usage(format_args!("{name} is not valid: {error}")))
}
