//! Sends S3 requests. The tests write HTTP themselves, so they can also send what no SDK would.

pub mod gateway;
mod request;
mod response;
pub mod signature;

pub use request::{Request, SignedHead};
pub use response::{Connection, Response};

use crate::cluster::Cluster;
use parking_lot::Mutex;
use serde_json::{Value, json};
use signature::Key;
use std::process::Command;
use std::sync::{Arc, Weak};

/// Sends requests to one gateway, with one key.
#[derive(Clone)]
pub struct S3 {
    pub cluster: Arc<Cluster>,
    /// The host and the port of the gateway.
    pub address: String,
    /// Absent for anonymous requests.
    pub key: Option<Key>,
}

/// Extracts the access key from a command's JSON output. Panics if it has none.
pub fn key_in(output: &Value) -> Option<Key> {
    let field = |name: &str| output[name].as_str().expect("a key").to_owned();
    Some(Key { id: field("access_key_id"), secret: field("secret_access_key") })
}

impl S3 {
    /// Starts a cluster with gateways. Requests go to the first one, as the user `dev`.
    pub fn start(metadata: u16, storage: u16, gateways: u16) -> S3 {
        S3::of(Arc::new(Cluster::with_gateways(metadata, storage, gateways)))
    }

    /// Returns a client for the cluster that non-disruptive S3 tests share, starting it if
    /// necessary.
    ///
    /// The cluster has one metadata node, three storage nodes and two gateways.
    pub fn shared() -> S3 {
        static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        let mut shared = SHARED.lock();
        let cluster = shared.upgrade().unwrap_or_else(|| Arc::new(Cluster::with_gateways(1, 3, 2)));
        *shared = Arc::downgrade(&cluster);
        drop(shared);

        S3::of(cluster)
    }

    /// Sends requests to the first gateway of a cluster, as the user `dev`.
    pub fn of(cluster: Arc<Cluster>) -> S3 {
        let settings = cluster.s3_env();
        let address = settings["endpoint"]
            .as_str()
            .and_then(|url| url.strip_prefix("http://"))
            .expect("a URL");
        S3 { cluster, address: address.to_owned(), key: key_in(&settings) }
    }

    /// Adds a user who may own ten buckets, and returns a client with that user's key.
    pub fn new_user(&self, name: &str) -> S3 {
        let scratch = self.cluster.scratch();
        let cluster = &self.cluster;
        let mut add =
            cluster.command(&["users", "add", name, "--buckets", "10", "--object-lock", "36525d"]);
        add.current_dir(scratch.path());
        crate::cluster::CommandResult::run(add).succeeds();

        S3 { key: key_in(&cluster.json(&["s3", "key", "create", "--user", name])), ..self.clone() }
    }

    /// Returns a client that sends unsigned requests.
    pub fn anonymous(&self) -> S3 {
        S3 { key: None, ..self.clone() }
    }

    /// Returns a client for another gateway, such as `gateway-2`.
    pub fn through(&self, gateway: &str) -> S3 {
        S3 { address: self.cluster.address(gateway), ..self.clone() }
    }

    /// Creates a bucket, and returns its name.
    pub fn bucket(&self, name: &str) -> String {
        self.put(&format!("/{name}")).send().succeeds();
        name.to_owned()
    }

    /// Sets a policy that lets anybody get the objects below `path`, such as `bucket/web/`.
    pub fn publish(&self, path: &str) {
        let resource = format!("arn:aws:s3:::{path}*");
        let statement = json!({ "Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": resource });

        let (bucket, _) = path.split_once('/').expect("a path with a slash");
        let policy = json!({ "Statement": statement }).to_string();
        self.put(&format!("/{bucket}?policy")).body(policy).send().succeeds();
    }

    /// Opens a connection to the gateway.
    pub fn connect(&self) -> Connection {
        Connection::open(&self.address)
    }

    /// Begins a request. `target` is a path with an optional query, and is not percent-encoded.
    pub fn request(&self, method: &str, target: &str) -> Request {
        Request::new(&self.address, self.key.as_ref(), method, target)
    }

    pub fn get(&self, target: &str) -> Request {
        self.request("GET", target)
    }

    pub fn head(&self, target: &str) -> Request {
        self.request("HEAD", target)
    }

    pub fn put(&self, target: &str) -> Request {
        self.request("PUT", target)
    }

    pub fn post(&self, target: &str) -> Request {
        self.request("POST", target)
    }

    pub fn delete(&self, target: &str) -> Request {
        self.request("DELETE", target)
    }
}

/// Returns a response's `ETag` header. Panics if the request failed.
#[track_caller]
pub fn etag(response: Response) -> String {
    response.succeeds().header("etag").expect("an ETag").to_owned()
}

/// Returns true, and reports the test as skipped, if one of the shell commands in `probes` fails.
pub fn is_skipped(probes: &[&str]) -> bool {
    let works = |probe: &str| {
        Command::new("sh").args(["-c", probe]).output().is_ok_and(|output| output.status.success())
    };
    let Some(probe) = probes.iter().find(|probe| !works(probe)) else { return false };
    crate::cluster::skip_for_program(format_args!("`{probe}` fails"));
    true
}
