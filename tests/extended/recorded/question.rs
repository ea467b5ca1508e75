//! Asks a cluster about its contents, and compares the answers with those of a release.
//!
//! The archives store the questions, so a new question applies only to later recordings. Questions
//! change no file or right, and their answers do not depend on the date.

use super::{Deployment, until_available};
use dfs_tests::cluster::wait_until;
use dfs_tests::s3::signature::{hex, sha256};
use dfs_tests::s3::{Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// The fields and headers that change while nobody writes. They are not compared.
const UNSTABLE: &[&str] = &[
    "at_risk",
    "date",
    "idle_ms",
    "kept_bytes",
    "removed_ms",
    "restorable_ms",
    "server",
    "x-amz-request-id",
];

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// The JSON that a command prints.
    Command(String),
    /// The same for a list that may grow, such as the events.
    GrowingList(String),
    /// The checksums of the files that `get -r` finds in a directory.
    Download(String),
    /// The attributes and checksums of the files in some directories of a mount.
    Mount(Vec<String>),
    /// The response to an S3 `GET`.
    Get { key: String, target: String },
    /// The status of an S3 request, which shows whether a key has a right.
    Access { key: String, method: String, target: String, body: String },
    /// Whether the console accepts a password.
    SignIn { user: String, password: String },
}

/// A question, and what a release answered.
#[derive(Serialize, Deserialize)]
pub struct Answer {
    pub question: Question,
    pub value: Value,
    /// False if a metadata recovery changes the answer.
    pub survives_recovery: bool,
}

impl Answer {
    pub fn record(cluster: Deployment<'_>, question: Question) -> Answer {
        let value = question.ask(cluster);
        Answer { question, value, survives_recovery: true }
    }

    pub fn needs_mount(&self) -> bool {
        matches!(self.question, Question::Mount(_))
    }

    /// Asks the question again, and describes the first difference.
    pub fn difference(&self, cluster: Deployment<'_>) -> Option<String> {
        let may_grow = matches!(self.question, Question::GrowingList(_));
        let lists = if may_grow { Lists::MayGrow } else { Lists::Equal };

        let mut recorded = self.value.clone();
        remove_fields(&mut recorded, UNSTABLE);
        if self.needs_mount() && !rustix::process::geteuid().is_root() {
            // A file without a stored owner belongs to whoever mounts it.
            remove_fields(&mut recorded, &["owner"]);
        }

        let difference = difference(&recorded, &self.question.ask(cluster), lists)?;
        Some(format!("{:?}: {difference:.2000}", self.question))
    }
}

impl Question {
    fn ask(&self, cluster: Deployment<'_>) -> Value {
        match self {
            Question::Command(line) | Question::GrowingList(line) => {
                let output = until_available(|| cluster.run(&format!("{line} --json"))).stdout;
                let values = serde_json::Deserializer::from_str(&output).into_iter::<Value>();
                values.map(Result::unwrap).collect()
            }
            Question::Download(directory) => {
                let copy = cluster.site.path("download");
                cluster.admin(&format!("get -r --no-preserve --all-links {directory} download"));

                let contents = describe_tree(&copy, "", &content);
                fs::remove_dir_all(copy).unwrap();
                contents.into()
            }
            Question::Mount(directories) => {
                let mount = Mount::start(cluster, "mounted", "--read-only");
                let describe = |directory: &String| {
                    describe_tree(&mount.root.join(directory), directory, &attributes)
                };
                directories.iter().flat_map(describe).collect()
            }
            Question::Get { key, target } => {
                let request = || cluster.request(key, "GET", target);
                describe_response(&send(|| request().header("x-amz-checksum-mode", "ENABLED")))
            }
            Question::Access { key, method, target, body } => {
                // The conditions are false, so a key with the right changes nothing either.
                let condition = match method.as_str() {
                    _ if target.contains('?') => None,
                    "PUT" => Some(("if-none-match", "*")),
                    "DELETE" => Some(("if-match", "\"0\"")),
                    _ => None,
                };
                let response = send(|| {
                    let request = cluster.request(key, method, target).body(body);
                    match condition {
                        Some((name, value)) => request.header(name, value),
                        None => request,
                    }
                });
                response.status.into()
            }
            Question::SignIn { user, password } => {
                let address = cluster.address(9001);
                let response = send(|| {
                    Request::new(&address, None, "POST", "/")
                        .header("origin", format!("http://{address}"))
                        .body(format!("user={user}&password={password}"))
                });
                (response.status == 303).into()
            }
        }
    }
}

/// Sends a request. Retries while the gateway is unavailable, as an SDK does.
pub fn send(request: impl Fn() -> Request) -> Response {
    let mut response = None;
    wait_until("the gateway is available", || response.insert(request().send()).status != 503);
    response.unwrap()
}

/// Returns the status, the headers, and the checksum of an object or the texts of an XML document.
fn describe_response(response: &Response) -> Value {
    let text = response.text();
    if !text.starts_with("<?xml") {
        let headers: Map<_, _> =
            response.headers.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        let body = serde_json::from_str(&text).unwrap_or_else(|_| json!(sha256(&response.body)));
        return json!({"status": response.status, "headers": headers, "body": body});
    }

    // Group the texts by element, so that a later release can add elements.
    let mut elements = Map::new();
    for (name, value) in text.split('<').filter_map(|tag| tag.split_once('>')) {
        if !value.trim().is_empty() && !["Message", "RequestId"].contains(&name) {
            let values = elements.entry(name).or_insert(json!([]));
            values.as_array_mut().unwrap().push(value.replace("&quot;", "\"").into());
        }
    }
    json!({"status": response.status, "elements": elements})
}

/// Describes everything below `directory`, in the order of the names.
fn describe_tree(directory: &Path, name: &str, describe: &dyn Fn(&Path) -> Value) -> Vec<Value> {
    let mut paths: Vec<PathBuf> =
        fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();

    let mut descriptions = Vec::new();
    for path in paths {
        let name = format!("{name}/{}", path.file_name().unwrap().display());
        descriptions.push(json!({ &name: describe(&path) }));
        if path.symlink_metadata().unwrap().is_dir() {
            descriptions.extend(describe_tree(&path, &name, describe));
        }
    }
    descriptions
}

/// Returns the checksum of a regular file, or the target of a symbolic link.
fn content(path: &Path) -> Value {
    if path.symlink_metadata().unwrap().is_file() {
        return sha256(fs::read(path).unwrap()).into();
    }
    json!(fs::read_link(path).ok())
}

/// Returns the content and the attributes of a file. ACLs are among the extended attributes.
fn attributes(path: &Path) -> Value {
    let mut buffer = [0; 4096];
    let length = rustix::fs::llistxattr(path, &mut buffer).unwrap();
    let names = String::from_utf8(buffer[..length].to_vec()).unwrap();

    let mut extended = Map::new();
    for name in names.split_terminator('\0') {
        let length = rustix::fs::lgetxattr(path, name, &mut buffer).unwrap();
        extended.insert(name.to_owned(), hex(&buffer[..length]).into());
    }

    let file = path.symlink_metadata().unwrap();
    json!({
        "content": content(path),
        "mode": format!("{:o}", file.mode()),
        "owner": [file.uid(), file.gid()],
        "links": file.nlink(),
        "device": file.rdev(),
        "modified": [file.mtime(), file.mtime_nsec()],
        "extended": extended,
    })
}

/// Removes the fields with these names, at any depth.
pub fn remove_fields(value: &mut Value, names: &[&str]) {
    match value {
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|field| remove_fields(field, names));
        }
        Value::Array(items) => items.iter_mut().for_each(|item| remove_fields(item, names)),
        _ => {}
    }
}

/// How lists are compared.
#[derive(Clone, Copy, PartialEq)]
enum Lists {
    Equal,
    MayGrow,
}

/// Describes the first part of `recorded` that `actual` lacks. New fields are no difference.
fn difference(recorded: &Value, actual: &Value, lists: Lists) -> Option<String> {
    match (recorded, actual) {
        (Value::Object(fields), Value::Object(_)) => fields.iter().find_map(|(name, field)| {
            Some(format!("{name}: {}", difference(field, &actual[name], lists)?))
        }),
        (Value::Array(old), Value::Array(new)) if lists == Lists::MayGrow => {
            let is_kept = |item| new.iter().any(|other| difference(item, other, lists).is_none());
            Some(format!("{} is missing", old.iter().find(|item| !is_kept(item))?))
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).enumerate().find_map(|(index, (old, new))| {
                Some(format!("{index}: {}", difference(old, new, lists)?))
            })
        }
        _ => (recorded != actual).then(|| format!("was {recorded}, and is {actual}")),
    }
}

/// A mount of a whole cluster. Dropping it unmounts the cluster.
pub struct Mount {
    pub root: PathBuf,
    pub process: Child,
    umount: Command,
}

impl Mount {
    /// Mounts the cluster on the site's directory `name`.
    pub fn start(cluster: Deployment<'_>, name: &str, options: &str) -> Mount {
        let site = cluster.site;
        let root = site.path(name);
        let log = site.path(&format!("{name}.log"));
        fs::create_dir_all(&root).unwrap();

        let line = format!("mount {name} --shared {options} --cluster {}/admin.toml", cluster.name);
        let process = site.command(0, &line).stderr(File::create(&log).unwrap()).spawn().unwrap();
        let mut mount = Mount { root, process, umount: site.command(0, &format!("umount {name}")) };

        wait_until("the cluster is mounted", || {
            let log = fs::read_to_string(&log).unwrap();
            assert_eq!(mount.process.try_wait().unwrap(), None, "{log}");
            log.contains("mounted on")
        });
        mount
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // A signal also ends a mount that is busy, which it is while a process that another test
        // has forked still has one of the files open.
        if matches!(self.process.try_wait(), Ok(None)) {
            dfs_tests::cluster::signal(&self.process, rustix::process::Signal::TERM);
            let _ = self.process.wait();
        }
        let _ = self.umount.output();
    }
}
