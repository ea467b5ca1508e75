//! Copies and restores trees in random order, and checks that nobody gains access unasked.
//!
//! These commands need a local file system, so the simulator cannot run them. Each run uses a
//! bucket and a local directory, with several owners, private directories, ACLs, grants and a
//! public prefix. `MATRIX_SEED`, `MATRIX_RUNS` and `MATRIX_ROUNDS` choose other and longer runs.

use super::access::{AccessChecker, CopyKind, Intent, is_within};
use super::observation::{Entry, Observation, observe};
use super::permissions::{Account, Acl};
use super::read_acl;
use bytes::Bytes;
use dfs_client::{Client, FileName, Principal, Replace, Rights, UploadRequest};
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    ACCESS_ACL, AttributeChange, DEFAULT_ACL, ExtendedChange, FileAttributes, FileOwner,
};
use dfs_tests::cluster::CommandResult;
use dfs_tests::mount::{lacks_root, variable};
use dfs_tests::s3::{Request, S3};
use rustix::fs::{XattrFlags, setxattr};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use tempfile::TempDir;
use tokio::runtime::Runtime;

/// The cluster users. The first runs commands, and the others get grants on single directories.
const USERS: [&str; 3] = ["matrix-alice", "matrix-bob", "matrix-carol"];
const CALLER: Account = Account { user: 1, group: 1 };
const ROOT: Account = Account { user: 0, group: 0 };

/// The first component of all local paths.
const LOCAL: &str = "local";
const DIRECTORY_NAMES: [&str; 3] = ["x", "y", "z"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Direction {
    Upload,
    Download,
    WithinCluster,
}

/// What happens to a directory before something in it is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    Overwritten,
    Removed,
    /// The directory is removed, and another user gets a new one with its name.
    Reassigned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Action {
    /// Creates or changes a directory and its files, on each side.
    Fill,
    /// `put -r`, `get -r` or `cp -r`.
    Copy {
        direction: Direction,
        is_archive: bool,
    },
    Sync {
        direction: Direction,
        is_archive: bool,
    },
    Move,
    Restore(Loss),
    Undelete(Loss),
    PutObject,
    CopyObject,
    Publish,
}

impl Action {
    /// Returns the actions of one round.
    fn all() -> Vec<Action> {
        let mut actions = vec![
            Action::Fill,
            Action::Move,
            Action::PutObject,
            Action::CopyObject,
            Action::Publish,
        ];
        for direction in [Direction::Upload, Direction::Download, Direction::WithinCluster] {
            for is_archive in [false, true] {
                actions.push(Action::Copy { direction, is_archive });
                actions.push(Action::Sync { direction, is_archive });
            }
        }
        for loss in [Loss::Overwritten, Loss::Removed, Loss::Reassigned] {
            actions.extend([Action::Restore(loss), Action::Undelete(loss)]);
        }
        actions
    }
}

/// The cluster that all runs use.
struct Site {
    s3: S3,
    admin: Client,
    runtime: Runtime,
    /// Contains the users' client files.
    client_files: TempDir,
}

impl Site {
    fn new() -> Site {
        let s3 = S3::shared();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let admin = runtime.block_on(Client::connect(s3.cluster.path())).unwrap();

        let client_files = s3.cluster.scratch();
        for user in USERS {
            let mut command = s3.cluster.command(&["users", "add", user, "--no-home"]);
            command.current_dir(client_files.path());
            if user == USERS[0] {
                command.args(["--uid", &CALLER.user.to_string()]);
            }
            CommandResult::run(command).succeeds();
        }

        Site { s3, admin, runtime, client_files }
    }

    fn grant(&self, path: &str, user: &str) {
        let user = Principal::User(user.to_owned());
        let grant = self.admin.grants().grant(FileName::new(path).unwrap(), user, Rights::ALL);
        self.runtime.block_on(grant).unwrap();
    }
}

/// One random run.
struct Run<'a> {
    site: &'a Site,
    bucket: String,
    /// Contains [`LOCAL`]. Commands run here.
    scratch: TempDir,
    random: std::vec::IntoIter<u8>,
    /// The size in bytes of the newest file. No two contents have the same size.
    last_size: usize,
    /// The directory that the bucket's policy names.
    public_path: Option<String>,
    checker: AccessChecker,
    violations: Vec<String>,
}

impl Run<'_> {
    /// Creates and fills a bucket and a local directory. Even seeds use a bucket with versioning.
    fn new(site: &Site, seed: u64) -> Run<'_> {
        let bucket = site.s3.bucket(&format!("trees-{seed}"));
        site.grant(&bucket, USERS[0]);
        if seed.is_multiple_of(2) {
            let body =
                "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";
            site.s3.put(&format!("/{bucket}?versioning")).body(body).send().succeeds();
        }

        let mut run = Run {
            site,
            bucket: bucket.clone(),
            scratch: site.s3.cluster.scratch(),
            random: dfs_tests::cluster::bytes(1 << 18, seed).into_iter(),
            last_size: 0,
            public_path: None,
            checker: AccessChecker::new(Observation::new()),
            violations: Vec::new(),
        };

        fs::create_dir(run.scratch.path().join(LOCAL)).unwrap();
        for root in [LOCAL, &bucket] {
            run.set_owner_and_mode(root, ROOT, 0o755);
        }
        run.checker = AccessChecker::new(run.observe());

        for root in [LOCAL, &bucket] {
            for name in ["x", "x/x", "y"] {
                run.fill(&format!("{root}/{name}"));
            }
        }
        run
    }

    fn below(&mut self, count: usize) -> usize {
        usize::from(self.random.next().expect("enough random bytes")) % count
    }

    fn choose<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// Returns the path of a file below `root`. Creates one if there is none.
    fn choose_file(&mut self, root: &str) -> String {
        let files: Vec<_> = (self.checker.current().iter())
            .filter(|(path, entry)| entry.size.is_some() && is_within(path, root))
            .map(|(path, _)| path.clone())
            .collect();
        if files.is_empty() {
            self.fill(&format!("{root}/x"));
            return format!("{root}/x/a");
        }
        self.choose(&files)
    }

    /// Returns the path of a directory below `root` that has a file.
    fn choose_directory(&mut self, root: &str) -> String {
        parent(&self.choose_file(root)).to_owned()
    }

    /// Returns a path for a directory in `root` that does not contain `source`. It may exist.
    fn choose_target(&mut self, root: &str, source: &str) -> String {
        let mut paths = DIRECTORY_NAMES.map(|name| format!("{root}/{name}")).to_vec();
        paths.retain(|path| !is_within(source, path));
        self.choose(&paths)
    }

    /// Returns an ACL with a named user and a named group, either of which may be shut out.
    fn choose_acl(&mut self, bits: [u32; 3]) -> Acl {
        let [none, read, all] = bits;
        Acl {
            owner: all,
            users: [(self.choose(&[2, 7]), self.choose(&bits))].into(),
            group: self.choose(&[none, read]),
            groups: [(4, self.choose(&bits))].into(),
            mask: Some(self.choose(&[read, all, all])),
            other: self.choose(&[none, read]),
        }
    }

    fn new_content(&mut self) -> Vec<u8> {
        self.last_size += 1;
        vec![b'.'; self.last_size]
    }

    /// Performs an action. Returns false if it was refused, or not completed.
    fn perform(&mut self, action: Action) -> bool {
        let bucket = self.bucket.clone();

        match action {
            Action::Fill => {
                for root in [LOCAL, &bucket] {
                    let path = self.choose_target(root, "");
                    self.fill(&path);
                    self.fill(&format!("{path}/x"));
                }
                true
            }
            Action::Copy { direction, is_archive } => {
                self.copy(direction, CopyKind::Plain, is_archive)
            }
            Action::Sync { direction, is_archive } => {
                self.copy(direction, CopyKind::Sync, is_archive)
            }
            Action::Move => {
                let source = self.choose_directory(&bucket);
                if self.below(2) == 0 {
                    self.publish(&source);
                }
                let target = self.choose_target(&bucket, &source);
                self.remove(&target);

                let line = format!("mv --from {source} --to {target}");
                self.command(&line, None, Intent::Move { source, target })
            }
            Action::Restore(loss) => self.restore(loss),
            Action::Undelete(loss) => {
                let file = self.choose_file(&bucket);
                self.lose(parent(&file), loss);

                let lines = [
                    format!("undelete {file} --overwrite"),
                    format!("undelete -r {}", parent(&file)),
                ];
                let line =
                    self.choose(if loss == Loss::Overwritten { &lines[..1] } else { &lines });
                let caller = self.choose(&[None, Some(CALLER)]);
                self.command(&line, caller, Intent::Undelete)
            }
            Action::PutObject => {
                let name = self.choose(&["a", "c", "x/a"]);
                let path = format!("{}/{name}", self.choose_target(&bucket, ""));
                let request = self.site.s3.put(&format!("/{path}")).body(self.new_content());
                self.request(request, Intent::Store { path, caller: None })
            }
            Action::CopyObject => {
                let source = self.choose_file(&bucket);
                let name = self.choose(&["a", "c", "x/a"]);
                let target = format!("{}/{name}", self.choose_target(&bucket, &source));

                let request =
                    self.site.s3.put(&format!("/{target}")).header("x-amz-copy-source", &source);
                let intent = Intent::Copy { source, target, caller: None, kind: CopyKind::Plain };
                self.request(request, intent)
            }
            Action::Publish => {
                let path = self.choose_directory(&bucket);
                self.publish(&path);
                true
            }
        }
    }

    /// Replaces the bucket's policy with one that makes a directory public.
    fn publish(&mut self, path: &str) {
        let policy = serde_json::json!({"Statement": [{
            "Effect": "Allow",
            "Principal": "*",
            "Action": ["s3:GetObject", "s3:GetObjectVersion"],
            "Resource": format!("arn:aws:s3:::{path}/*"),
        }]});
        let request = self.site.s3.put(&format!("/{}?policy", self.bucket));
        request.body(policy.to_string()).send().succeeds();

        self.public_path = Some(path.to_owned());
        self.check(&format!("publish {path}"), &Intent::Nothing);
    }

    /// Copies a random directory. `kind` is what the command does without `--archive`.
    fn copy(&mut self, direction: Direction, kind: CopyKind, is_archive: bool) -> bool {
        let bucket = self.bucket.clone();
        let source_root = if direction == Direction::Upload { LOCAL } else { &bucket };
        let target_root = if direction == Direction::Download { LOCAL } else { &bucket };
        let source = self.choose_directory(source_root);
        let target = self.choose_target(target_root, &source);
        if self.below(3) == 0 {
            self.remove(&target);
        }

        let mut line = match (kind, direction) {
            (CopyKind::Sync, Direction::Upload) => format!("sync {source} dfs:{target}"),
            (CopyKind::Sync, Direction::Download) => format!("sync dfs:{source} {target}"),
            (CopyKind::Sync, Direction::WithinCluster) => format!("sync dfs:{source} dfs:{target}"),
            (_, Direction::Upload) => format!("put -r {source} {target} --overwrite"),
            (_, Direction::Download) => format!("get -r {source} --out {target}"),
            (_, Direction::WithinCluster) => format!("cp -r {source} {target} --overwrite"),
        };
        if is_archive {
            line += " --archive";
        }

        // New local files belong to this process, whichever cluster user it is.
        let user = self.choose(&[None, Some(CALLER)]);
        let caller = if direction == Direction::Download { Some(ROOT) } else { user };
        let kind = if is_archive { CopyKind::Archive } else { kind };
        self.command(&line, user, Intent::Copy { source, target, caller, kind })
    }

    /// Takes a snapshot, loses a directory, and restores it, one of its files, or the bucket.
    fn restore(&mut self, loss: Loss) -> bool {
        let bucket = self.bucket.clone();
        let file = self.choose_file(&bucket);

        let moment = self.checker.moment();
        let snapshots = self.site.admin.snapshots(FileName::new(&bucket).ok());
        self.site.runtime.block_on(snapshots.create(&moment.to_string())).unwrap();
        self.lose(parent(&file), loss);

        let path = self.choose(&[&file, &file, parent(&file), &bucket]).to_owned();
        let part = path[bucket.len()..].trim_start_matches('/');
        let line = format!("snapshot restore {bucket} {moment} {part} --no-undo --yes");
        let caller = self.choose(&[None, Some(CALLER)]);
        self.command(&line, caller, Intent::Restore { path, moment })
    }

    /// Removes a directory with everything below it, if it exists.
    fn remove(&mut self, directory: &str) {
        if !self.checker.current().contains_key(directory) {
            return;
        }

        if is_within(directory, LOCAL) {
            fs::remove_dir_all(self.scratch.path().join(directory)).unwrap();
            self.check(&format!("remove {directory}"), &Intent::Nothing);
        } else {
            self.command(&format!("rm -r {directory} --yes"), None, Intent::Nothing);
        }
    }

    fn lose(&mut self, directory: &str, loss: Loss) {
        if loss == Loss::Overwritten {
            return self.fill(directory);
        }

        self.remove(directory);
        if loss == Loss::Reassigned {
            self.make_directory(directory);
            if self.below(3) > 0 {
                self.site.grant(directory, self.choose(&USERS[1..]));
            }
            self.check(
                &format!("reassign {directory}"),
                &Intent::Set { path: directory.to_owned() },
            );
        }
    }

    /// Creates or changes a directory and its files, with random permissions.
    fn fill(&mut self, directory: &str) {
        self.make_directory(directory);
        if !is_within(directory, LOCAL) && self.below(3) == 0 {
            self.site.grant(directory, self.choose(&USERS[1..]));
        }
        let intent = Intent::Set { path: directory.to_owned() };
        self.check(&format!("set up {directory}"), &intent);

        // Vary the second name, so that a copy replaces some files and leaves others.
        for name in ["a", self.choose(&["b", "c"])] {
            self.make_file(&format!("{directory}/{name}"));
        }
        self.check(&format!("fill {directory}"), &intent);
    }

    fn make_directory(&mut self, path: &str) {
        if is_within(path, LOCAL) {
            fs::create_dir_all(self.scratch.path().join(path)).unwrap();
        } else {
            let tree = self.site.admin.tree();
            let creation = tree.make_directory(FileName::new(path).unwrap(), FileTime(0));
            self.site.runtime.block_on(creation).unwrap();
        }

        let mode = self.choose(&[0o700, 0o700, 0o750, 0o755, 0o755, 0o2775, 0o1777]);
        let owner = self.choose_owner();
        self.set_owner_and_mode(path, owner, mode);
        for name in [ACCESS_ACL, DEFAULT_ACL] {
            if self.below(5) == 0 {
                let acl = self.choose_acl([0, 5, 7]);
                self.set_acl(path, name, &acl);
            }
        }
    }

    fn make_file(&mut self, path: &str) {
        let content = self.new_content();
        if is_within(path, LOCAL) {
            fs::write(self.scratch.path().join(path), content).unwrap();
        } else {
            let request = UploadRequest {
                replace: Replace::Any,
                ..UploadRequest::new(
                    FileName::new(path).unwrap(),
                    FileAttributes::from(FileTime(0)),
                )
            };
            let upload = self.site.admin.upload(Bytes::from(content), request);
            self.site.runtime.block_on(Box::pin(upload)).unwrap();
        }

        let mode = self.choose(&[0o600, 0o640, 0o644, 0o644, 0o666]);
        let owner = self.choose_owner();
        self.set_owner_and_mode(path, owner, mode);
        if self.below(2) == 0 {
            let acl = self.choose_acl([0, 4, 6]);
            self.set_acl(path, ACCESS_ACL, &acl);
        }
    }

    fn choose_owner(&mut self) -> Account {
        Account { user: self.choose(&[1, 2, 3]), group: self.choose(&[1, 2, 3]) }
    }

    fn set_owner_and_mode(&self, path: &str, Account { user, group }: Account, mode: u32) {
        if is_within(path, LOCAL) {
            let path = self.scratch.path().join(path);
            chown(&path, Some(user), Some(group)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        } else {
            let owner = Some(FileOwner { user, group });
            let change = AttributeChange { owner, mode: Some(mode.into()), ..Default::default() };
            self.set_attributes(path, change, None);
        }
    }

    fn set_acl(&self, path: &str, name: &str, acl: &Acl) {
        if is_within(path, LOCAL) {
            let path = self.scratch.path().join(path);
            setxattr(path, name, &acl.encode(), XattrFlags::empty()).unwrap();
        } else {
            let change = ExtendedChange { name: name.to_owned(), value: Some(acl.encode()) };
            self.set_attributes(path, AttributeChange::default(), Some(change));
        }
    }

    fn set_attributes(&self, path: &str, change: AttributeChange, acl: Option<ExtendedChange>) {
        let tree = self.site.admin.tree();
        let request = tree.set_attributes(FileName::new(path).unwrap(), change, acl);
        self.site.runtime.block_on(request).unwrap();
    }

    /// Runs and checks a command, as the administrator without `caller`. Returns true on success.
    fn command(&mut self, line: &str, caller: Option<Account>, intent: Intent) -> bool {
        let arguments: Vec<_> = line.split_whitespace().collect();
        let mut command = self.site.s3.cluster.command(&arguments);
        command.current_dir(self.scratch.path());

        let user = if caller.is_some() { USERS[0] } else { "admin" };
        if caller.is_some() {
            command.env("DFS_CLUSTER", self.site.client_files.path().join(format!("{user}.toml")));
        }

        let result = CommandResult::run(command);
        assert!(!result.stderr.contains("panicked"), "{line}: {}", result.stderr);
        self.check(&format!("{user}: {line}"), &intent);
        if result.code != 0 {
            print!("  {}", result.stderr);
        }
        result.code == 0
    }

    /// Sends and checks an S3 request. Returns true on success.
    fn request(&mut self, request: Request, intent: Intent) -> bool {
        let status = request.send().status;
        self.check(&format!("S3: {intent:?}, status {status}"), &intent);
        status == 200
    }

    /// Checks the invariant after an operation, and records any violation.
    fn check(&mut self, operation: &str, intent: &Intent) {
        let step = format!("{}, step {}, {operation}", self.bucket, self.checker.moment() + 1);
        println!("{step}");

        let observation = self.observe();
        let results = [self.check_policy(&observation), self.checker.check(intent, observation)];
        for error in results.into_iter().filter_map(Result::err) {
            self.violations.push(format!("{step}: {error}"));
        }
    }

    /// Checks that requests without a key can read only the files that the policy names.
    fn check_policy(&self, observation: &Observation) -> Result<(), String> {
        let Some(public_path) = &self.public_path else { return Ok(()) };

        // Try one file in each directory, because a policy cannot name single files.
        let private_files: BTreeMap<_, _> = (observation.iter())
            .filter(|(path, entry)| entry.size.is_some() && is_within(path, &self.bucket))
            .filter(|(path, _)| !is_within(path, public_path))
            .map(|(path, _)| (parent(path), path))
            .collect();

        for path in private_files.values() {
            if self.site.s3.anonymous().head(&format!("/{path}")).send().status == 200 {
                return Err(format!("anybody can read {path}, but the policy names {public_path}"));
            }
        }
        Ok(())
    }

    fn observe(&self) -> Observation {
        let root = FileName::new(&self.bucket).unwrap();
        let mut observation =
            self.site.runtime.block_on(observe(&self.site.admin, &root, &USERS[1..])).unwrap();
        observe_local(self.scratch.path(), LOCAL, &mut observation);
        observation
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').expect("a path below a root").0
}

/// Adds the local file or tree at `path`, which is relative to `base`.
fn observe_local(base: &Path, path: &str, observation: &mut Observation) {
    let full_path = base.join(path);
    let stat = full_path.metadata().unwrap();

    let entry = Entry {
        // Set the top bit, so that no inode of the cluster has the same number.
        inode: stat.ino() | 1 << 63,
        size: stat.is_file().then_some(stat.len()),
        owner: Account { user: stat.uid(), group: stat.gid() },
        acl: read_acl(&full_path, ACCESS_ACL).unwrap_or(Acl::from_mode(stat.mode())),
        default_acl: read_acl(&full_path, DEFAULT_ACL),
        is_sticky: stat.mode() & 0o1000 != 0,
        grants: BTreeMap::new(),
    };
    observation.insert(path.to_owned(), entry);

    if stat.is_dir() {
        for child in fs::read_dir(&full_path).unwrap() {
            let name = child.unwrap().file_name();
            observe_local(base, &format!("{path}/{}", name.display()), observation);
        }
    }
}

#[test]
fn nobody_gains_access_through_copies_and_restores_of_trees() {
    if lacks_root() {
        return;
    }

    let site = Site::new();
    let first_seed = variable("MATRIX_SEED", 1);
    let mut violations = Vec::new();

    // A command that always fails would pass, so each must succeed once. Only a restore into
    // another user's directory is expected to fail.
    let mut failing_actions = BTreeSet::from_iter(Action::all());
    failing_actions.remove(&Action::Restore(Loss::Reassigned));
    failing_actions.remove(&Action::Undelete(Loss::Reassigned));

    for seed in first_seed..first_seed + variable("MATRIX_RUNS", 2) {
        let mut run = Run::new(&site, seed);
        for _ in 0..variable("MATRIX_ROUNDS", 1) {
            let mut actions = Action::all();
            while !actions.is_empty() {
                let action = actions.swap_remove(run.below(actions.len()));
                if run.perform(action) {
                    failing_actions.remove(&action);
                }
            }
        }
        violations.append(&mut run.violations);
    }

    assert!(violations.is_empty(), "{}", violations.join("\n"));
    assert!(failing_actions.is_empty(), "these never succeeded: {failing_actions:?}");
}
