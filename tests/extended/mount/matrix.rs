//! The short form of the simulator's matrix, with the command line, the kernel and a gateway.

#[path = "../../../sim/src/workload/matrix/model.rs"]
mod model;

use dfs_client::{Client, FileName};
use dfs_core::wire::metadata::MirrorChange;
use dfs_tests::cluster::CommandResult;
use dfs_tests::mount::{Mounted, lacks_root};
use dfs_tests::needs;
use dfs_tests::s3::S3;
use futures_util::FutureExt;
use model::{
    ACL, CELLS, DIRECTORY_MODE, DIRECTORY_OWNER, Facts, Interface, Interfaces, Kind, METADATA, Operation, Place,
};
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::process::Stdio;

const MIRROR_USER: &str = "doors-site";
const ACL_ATTRIBUTE: &str = "system.posix_acl_access";

struct RealInterfaces<'a> {
    s3: &'a S3,
    mounted: Mounted,
    place: Place,
    /// The interfaces to the target of its mirror, and the client file of its user at the source.
    target: Option<(Box<RealInterfaces<'a>>, std::path::PathBuf)>,
}

impl RealInterfaces<'_> {
    fn new(s3: &S3, place: Place) -> RealInterfaces<'_> {
        let mut interfaces = RealInterfaces::named(s3, place, place.directory());
        if place == Place::Mirrored {
            let target = RealInterfaces::named(s3, place, format!("{}-target", place.directory()));
            let (source, file) = (&interfaces.mounted.prefix, dfs_tests::cluster::add_user(&s3.cluster, MIRROR_USER));
            s3.cluster.run(&["grant", source, "--user", MIRROR_USER, "--allow", "list,read"]).succeeds();
            interfaces.with_client(async |client| {
                let [source, target] =
                    [source, &target.mounted.prefix].map(|name| client.mirrors(FileName::new(name).ok()));
                source.change(MirrorChange::Allow(MIRROR_USER.to_owned())).await.unwrap();
                target.add(&source, &Default::default()).await.unwrap();
            });
            interfaces.target = Some((Box::new(target), file));
        }
        interfaces
    }

    fn with_client<T>(&self, work: impl AsyncFnOnce(&Client) -> T) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { work(&Client::connect(self.s3.cluster.path()).await.unwrap()).await })
    }

    fn named(s3: &S3, place: Place, name: String) -> RealInterfaces<'_> {
        let run = |line: String| s3.cluster.run(&Vec::from_iter(line.split(' '))).succeeds();
        let set = |setting: &str, body: &str| s3.put(&format!("/{name}?{setting}")).body(body).send().succeeds();
        run(format!("mkdir {name}"));
        if place == Place::Quota {
            run(format!("quota {name} --bytes 1MiB"));
        } else if place >= Place::Bucket {
            run(format!("s3 bucket adopt {name} --owner dev"));
        }
        if place >= Place::Versioned {
            set("versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>");
        }
        if place == Place::Locked {
            let rule = "<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>1</Days></DefaultRetention></Rule>";
            set(
                "object-lock",
                &format!(
                    "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>{rule}</ObjectLockConfiguration>"
                ),
            );
        }
        let mounted = Mounted::start(s3.cluster.clone(), name, &[]);
        fs::set_permissions(&mounted.root, Permissions::from_mode(DIRECTORY_MODE)).unwrap();
        chown(&mounted.root, Some(DIRECTORY_OWNER.0), Some(DIRECTORY_OWNER.1)).unwrap();
        RealInterfaces { s3, mounted, place, target: None }
    }

    fn name(&self, name: &str) -> String {
        format!("{}/{name}", self.mounted.prefix)
    }

    fn use_mount(&self, operation: &Operation) -> io::Result<()> {
        let (path, Operation { kind, other, bytes, mode, owner, .. }) = (self.mounted.path(operation.name), operation);
        match kind {
            // Write in a shell. A child of another test would inherit a file of this process, and publish it by closing it.
            Kind::Store | Kind::Append => {
                let (text, sign) = (
                    String::from_iter(bytes.iter().map(|byte| format!("\\x{byte:02x}"))),
                    if *kind == Kind::Store { ">" } else { ">>" },
                );
                let result = CommandResult::run(
                    self.mounted.shell(&format!("umask 022; printf '{text}' {sign} {}", operation.name)),
                );
                if result.code == 0 { Ok(()) } else { Err(io::Error::other(result.stderr)) }
            }
            Kind::Rename => fs::rename(path, self.mounted.path(other)),
            Kind::Chmod => fs::set_permissions(path, Permissions::from_mode(*mode)),
            Kind::Chown => chown(path, Some(owner.0), Some(owner.1)),
            Kind::SetAcl => Ok(rustix::fs::setxattr(path, ACL_ATTRIBUTE, &ACL, rustix::fs::XattrFlags::empty())?),
            Kind::Delete => fs::remove_file(path),
            Kind::Copy | Kind::Undelete => panic!("a mount has no cell for {operation:?}"),
        }
    }
}

impl Interfaces for RealInterfaces<'_> {
    async fn perform(&mut self, operation: &Operation) -> Result<(), String> {
        let (name, other) = (self.name(operation.name), self.name(operation.other));
        let line = match (operation.interface, operation.kind) {
            (Interface::Mount, _) => return self.use_mount(operation).map_err(|error| error.to_string()),
            (Interface::S3, kind) => {
                let put = self.s3.put(&format!("/{name}")).body(&operation.bytes);
                let put = METADATA.iter().fold(put, |put, name| put.header(&format!("x-amz-meta-{name}"), "1"));
                let response = if kind == Kind::Store { put } else { self.s3.delete(&format!("/{name}")) }.send();
                return if response.status < 300 { Ok(()) } else { Err(response.text()) };
            }
            (_, Kind::Store) => format!("put - {name} --overwrite"),
            (_, Kind::Append) => format!("append -f - -n {name}"),
            (_, Kind::Rename) => {
                // Remove the destination first, because `mv` never replaces a file.
                if model::refusal(self.place, Interface::Client, Kind::Rename).is_none() {
                    self.s3.cluster.run(&["rm", &other]);
                }
                format!("mv {name} {other}")
            }
            (_, Kind::Copy) => format!("cp {name} {other} --overwrite"),
            (_, Kind::Delete) => format!("rm {name}"),
            (_, Kind::Undelete) => format!("undelete {name} --overwrite"),
            (_, Kind::Chmod | Kind::Chown | Kind::SetAcl) => panic!("the command line has no cell for {operation:?}"),
        };
        let mut child =
            self.s3.cluster.command(&Vec::from_iter(line.split(' '))).stdin(Stdio::piped()).spawn().unwrap();
        // Ignore a failed write, because most of these commands do not read their input.
        let _ = child.stdin.take().unwrap().write_all(&operation.bytes);
        let result = CommandResult::wait(child);
        if result.code == 0 { Ok(()) } else { Err(result.stderr) }
    }

    async fn look(&mut self, interface: Interface, name: &str) -> Result<Option<Facts>, String> {
        let (path, name) = (self.mounted.path(name), self.name(name));
        let metadata = |has: &dyn Fn(&str) -> bool| METADATA.into_iter().filter(|name| has(name)).collect();
        Ok(match interface {
            Interface::Client => {
                let found =
                    serde_json::from_str::<serde_json::Value>(&self.s3.cluster.run(&["stat", "--json", &name]).stdout)
                        .ok();
                let mode = found.and_then(|found| u32::from_str_radix(found["mode"].as_str()?, 8).ok());
                mode.map(|mode| Facts { bytes: self.s3.cluster.get(&name), mode, ..Facts::default() })
            }
            Interface::Mount => path.metadata().ok().map(|found| {
                let has = |attribute: &str| rustix::fs::getxattr(&path, attribute, &mut [0; 64]).is_ok();
                let (bytes, owner) = (fs::read(&path).unwrap(), (found.uid(), found.gid()));
                let metadata =
                    metadata(&|name| has(&format!("{}{name}", dfs_core::wire::metadata::METADATA_ATTRIBUTE)));
                Facts { bytes, mode: found.mode() & 0o7777, owner, has_acl: has(ACL_ATTRIBUTE), metadata }
            }),
            Interface::S3 => {
                Some(self.s3.get(&format!("/{name}")).send()).filter(|it| it.status != 404).map(|response| {
                    let metadata = metadata(&|name| response.header(&format!("x-amz-meta-{name}")).is_some());
                    Facts { bytes: response.succeeds().body, metadata, ..Facts::default() }
                })
            }
        })
    }

    async fn take_snapshot(&mut self, name: &str) -> Result<(), String> {
        self.s3.cluster.run(&["snapshot", "create", &self.mounted.prefix, name]).succeeds();
        Ok(())
    }

    async fn restore_snapshot(&mut self, name: &str) -> Result<(), String> {
        self.s3.cluster.run(&["snapshot", "restore", &self.mounted.prefix, name, "--yes"]).succeeds();
        Ok(())
    }

    async fn mirror(&mut self) -> Result<&mut Self, String> {
        let (target, file) = self.target.as_mut().ok_or("the place has no mirror")?;
        let round = target.with_client(async |client| {
            let (source, mirrors) =
                (Client::connect(&*file).await?, client.mirrors(FileName::new(&target.mounted.prefix).ok()));
            mirrors.run_round(&source, Default::default(), &Default::default()).await
        });
        round.map_err(|error| error.to_string())?;
        Ok(target)
    }

    async fn usage(&mut self) -> Result<(u64, u64), String> {
        let usage = self.s3.cluster.json(&["du", "-s", &self.mounted.prefix]);
        usage["size_bytes"]
            .as_u64()
            .zip(Some(usage["kept_bytes"].as_u64().unwrap_or(0)))
            .ok_or_else(|| usage.to_string())
    }
}

#[test]
fn all_interfaces_agree_with_one_model_in_each_kind_of_place() {
    needs!();
    if lacks_root() {
        return;
    }
    let (s3, mut random) = (S3::shared(), dfs_tests::cluster::bytes(10_000, 50).into_iter());
    for place in Place::ALL {
        let (mut interfaces, below) =
            (RealInterfaces::new(&s3, place), |count| usize::from(random.next().unwrap()) % count);
        model::run(&mut interfaces, place, 1, below).now_or_never().expect("real doors block").unwrap();
        // Remove the mirror, which no service runs, because other tests need a healthy cluster.
        if let Some((target, _)) = &interfaces.target {
            s3.cluster.run(&["mirror", "remove", &target.mounted.prefix, "--yes"]).succeeds();
        }
    }
}

#[test]
fn the_manual_has_the_table_of_the_matrix() {
    let mut table =
        "| door | operation | directory | with a quota | bucket | with snapshots | source of a mirror | with versioning | with object lock |\n".to_owned();
    table += "|---|---|---|---|---|---|---|---|---|\n";
    for (interface, kind, words) in CELLS {
        let cells = Place::ALL
            .map(|place| model::refusal(place, interface, kind).map_or("yes".to_owned(), |why| format!("no: {why}")));
        let interface = match interface {
            Interface::Client => "command line",
            Interface::Mount => "mount",
            Interface::S3 => "S3",
        };
        table += &format!("| {interface} | {words} | {} |\n", cells.join(" | "));
    }
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/FILES.md");
    let page = fs::read_to_string(path).unwrap();
    let start = page.find("| door | operation |").expect("the table");
    let fresh = [
        &page[..start],
        &table,
        page[start..].split_once("\n\n").map_or("", |(old, _)| &page[start + old.len() + 1..]),
    ]
    .concat();
    if std::env::var_os("DFS_UPDATE_DOCS").is_some() {
        fs::write(path, &fresh).unwrap();
    } else {
        assert!(page == fresh, "run this test with DFS_UPDATE_DOCS=1");
    }
}
