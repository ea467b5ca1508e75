//! Guarantees 210 to 213: mirroring between two clusters with different certificate authorities.
//!
//! `tests/integration/mirror/commands.rs` tests the command line and the service.

mod advice;
mod edits;
mod full_quota;
mod history;
mod permissions;
mod unfinished;

use dfs_client::{
    Client, ClientError, ComparedBytes, FileInfo, FileName, FileTarget, InodeId, MirrorError,
    Mirrors, Promotion, Replace, RoundLimits, RoundProgress, TargetOptions, UploadRequest,
};
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{IfExists, IfNotEmpty};
use dfs_core::types::id::{OperationId, RequestId, Role, SessionId};
use dfs_core::types::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::*;
use dfs_core::wire::problem::ProblemKind;
use dfs_tests::cluster::{Cluster, bytes, two_clusters, wait_until};
use dfs_tests::fault::flip_bits;
use dfs_tests::peer::{TestPeer, destination};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

/// The mirrored directory, at both sites.
const ROOT: &str = "projects";
/// The user as which the target reads the source.
const USER: &str = "other-site";
/// Limits with small pieces, so that a file of a few hundred kilobytes needs several commits.
const LIMITS: RoundLimits =
    RoundLimits { piece_bytes: 100_000, differences_bytes: usize::MAX, remembered_files: 1000 };

/// Returns the full name of a path below [`ROOT`].
fn name(text: &str) -> FileName {
    FileName::new(format!("{ROOT}/{text}")).unwrap()
}

/// A cluster at one end of the mirror.
struct Site {
    cluster: Cluster,
    admin: Client,
    /// The client that copies the mirror. It has only the rights that a source or a target needs.
    user: Client,
}

impl Site {
    /// Creates the directory to mirror. Until a mirror is added, `user` is the administrator too.
    async fn new(cluster: Cluster) -> Site {
        cluster.run(&["mkdir", ROOT]).succeeds();
        let admin = Client::connect(cluster.path()).await.unwrap();
        Site { cluster, user: admin.clone(), admin }
    }

    /// Starts two clusters, and makes the second a mirror of the first one's [`ROOT`].
    async fn pair() -> (Site, Site) {
        let [source, target] = two_clusters();
        let mut source = Site::new(source).await;
        let mut target = Site::new(target).await;
        target.add(&mut source, None).await.unwrap();
        (source, target)
    }

    /// Makes this site a mirror of `source`, and switches both sites to their mirror users.
    ///
    /// If this site has diverged, `keep` names the snapshot that preserves its changes.
    async fn add(&mut self, source: &mut Site, keep: Option<&str>) -> Result<(), MirrorError> {
        source.mirror().allow(USER).await?;
        source.become_user(USER).await;

        let options = TargetOptions {
            needs_schedule: false,
            keep: keep.map(str::to_owned),
            accepts_versions: true,
            ..Default::default()
        };
        let user = self.mirror().add(&source.mirror(), &options).await?;
        self.become_user(&user).await;
        Ok(())
    }

    /// Connects [`Site::user`] as this user, and issues a client file for it if there is none.
    async fn become_user(&mut self, name: &str) {
        let file = self.cluster.path().join(format!("{name}.toml"));
        if !file.exists() {
            self.cluster
                .run(&["users", "issue", name, "--output", file.to_str().unwrap()])
                .succeeds();
        }

        self.user = Client::connect(file).await.unwrap();
    }

    fn mirror(&self) -> Mirrors {
        self.admin.mirrors(FileName::new(ROOT).ok())
    }

    /// Returns this site's state as a mirror target, including its checkpoint and any open round.
    async fn role(&self) -> TargetRole {
        self.mirror().show().await.unwrap().mirror.unwrap().target().unwrap().clone()
    }

    async fn snapshots(&self) -> Vec<SnapshotInfo> {
        self.admin.snapshots(FileName::new(ROOT).ok()).list().await.unwrap()
    }

    async fn delete_snapshot(&self, name: &str) {
        self.admin
            .snapshots(FileName::new(ROOT).ok())
            .change(name, SnapshotAction::Delete)
            .await
            .unwrap();
    }

    /// Uploads or replaces a file below [`ROOT`], with a fixed modification time.
    async fn put(&self, path: &str, content: Vec<u8>) -> Result<FileInfo, ClientError> {
        let request =
            UploadRequest { replace: Replace::Any, ..UploadRequest::new(name(path), FileTime(7)) };
        self.admin.upload(bytes::Bytes::from(content), request).await
    }

    /// Runs one mirror round, which copies a snapshot of `source` to this site.
    async fn run(
        &self,
        source: &Site,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<MirrorGoal, MirrorError> {
        self.user.mirrors(FileName::new(ROOT).ok()).run_round(&source.user, limits, progress).await
    }

    /// Runs a mirror round, and cancels it once `has_done_enough(names, bytes)` accepts its
    /// progress.
    ///
    /// Returns false if the round finishes first.
    async fn interrupt(
        &self,
        source: &Site,
        limits: RoundLimits,
        has_done_enough: impl Fn(u64, u64) -> bool,
    ) -> bool {
        let progress = RoundProgress::default();
        let enough_progress = async {
            while !has_done_enough(
                progress.names.load(Ordering::Relaxed),
                progress.bytes.load(Ordering::Relaxed),
            ) {
                sleep(Duration::from_millis(1)).await;
            }
        };

        tokio::select! {
            biased;
            () = enough_progress => true,
            outcome = self.run(source, limits, &progress) => outcome.map(|_| false).unwrap(),
        }
    }

    /// Mirrors `source` once, and asserts that both sites' snapshots are equal.
    ///
    /// Returns the number of bytes copied.
    async fn mirror_and_check(&self, source: &Site, limits: RoundLimits) -> u64 {
        let progress = RoundProgress::default();
        let goal = self.run(source, limits, &progress).await.unwrap();

        let original =
            source.snapshots().await.into_iter().find(|info| info.id == goal.id).unwrap();
        let expected = source.contents(&format!(".snapshots/{}", original.name)).await;
        require_equal(&self.contents(".snapshots/latest").await, &expected);

        progress.bytes.into_inner()
    }

    /// Reads every entry of a snapshot, without using the snapshot diff that mirroring relies on.
    async fn contents(&self, snapshot: &str) -> Contents {
        let tree = self.admin.tree();
        let top = name(snapshot);
        let peer = TestPeer::new(&self.cluster, Role::Admin, "root");
        let leader = destination(&self.cluster, "metadata-1");

        let mut pending = vec![tree.find(top.clone()).await.unwrap().unwrap()];
        let mut contents = Contents::new();
        // Remember the first name of each inode, so that hard links can be compared across
        // clusters.
        let mut first_names = BTreeMap::new();

        while let Some(entry) = pending.pop() {
            let path = entry.text().to_string()[top.as_bytes().len()..].to_owned();
            let (metadata, content) = match &entry {
                ListEntry::Directory(directory) => {
                    let request = ListLevel {
                        start: InodeId::ROOT,
                        prefix: entry.text(),
                        after: None,
                        limit: 1000,
                    };
                    pending.extend(tree.list_level_page(&request).await.unwrap().entries);
                    (
                        format!("{} entries, kept: {}", directory.entries, directory.is_kept),
                        Vec::new(),
                    )
                }
                ListEntry::File(file) => {
                    let first_name = first_names.entry(file.inode).or_insert_with(|| path.clone());
                    let digests = peer
                        .call(&leader, &TraceInode { revision: file.revision() })
                        .await
                        .unwrap()
                        .unwrap()
                        .digests;
                    let content = self
                        .admin
                        .download(file, &Default::default())
                        .unwrap()
                        .read_all()
                        .await
                        .unwrap();
                    let metadata = format!(
                        "{} names like {first_name}, {} bytes of data, {digests:?}",
                        file.links, file.data_bytes
                    );
                    (metadata, content)
                }
            };

            let metadata = format!("{metadata}, {:?}, {:?}", entry.attributes(), entry.extended());
            contents.insert(path, EntryContents { metadata, bytes: content });
        }
        contents
    }

    /// Tries one random change, which the cluster may refuse.
    ///
    /// There are only a few names, so that they are often swapped and reused.
    async fn change_at_random(&self, random: &mut Random) {
        let tree = self.admin.tree();
        let text = random.path();
        let other_text = random.path();
        let path = name(&text);
        let to = name(&other_text);
        let seed = random.below(u64::MAX);
        let file = tree.stat(path.clone()).await;
        let size = [0, 1, 5000, 250_000][random.below(4) as usize];

        // The random number picks the operation, which can also depend on whether `path` is a file.
        let outcome = match (random.below(14), file) {
            (0..=2, _) => self.put(&text, bytes(size, seed)).await.map(drop),
            (3, _) => tree.make_directory(path, FileTime(8)).await.map(drop),
            (4 | 5, _) => tree
                .rename(MoveName {
                    from: path.into(),
                    to: to.into(),
                    replaces: true,
                    expected: None,
                })
                .await
                .map(drop),
            (6 | 7, _) => tree
                .exchange(ExchangeNames { paths: [path.into(), to.into()], expected: None })
                .await
                .map(drop),
            (8, _) => {
                let mode = Some((seed as u32 & 0o7777).into());
                let owner = Some(FileOwner { user: seed as u32 % 3, group: 1 });
                let extended = ExtendedChange {
                    name: "user.a".to_owned(),
                    value: (size > 0).then(|| bytes(9, seed)),
                };
                tree.set_attributes(
                    path,
                    AttributeChange { mode, owner, ..Default::default() },
                    Some(extended),
                )
                .await
                .map(drop)
            }
            (9 | 10, Ok(file)) => tree.link(file.inode, to, IfExists::Replace).await.map(drop),
            (11 | 12, Ok(file)) if file.attributes.file_type == FileType::Regular => {
                self.admin
                    .overwrite(&file, random.below(300_000), &bytes(size.max(1), seed)[..])
                    .await
                    .unwrap();
                // Half of the time, restore the modification time, so that it does not reveal the
                // edit.
                let modified = seed.is_multiple_of(2).then_some(file.attributes.modified);
                tree.set_attributes(path, AttributeChange { modified, ..Default::default() }, None)
                    .await
                    .map(drop)
            }
            (_, Ok(_)) => tree.delete(path, None).await.map(drop),
            (9, Err(_)) => {
                let link = FileAttributes { file_type: FileType::Symlink, ..FileTime(9).into() };
                self.admin
                    .upload(bytes::Bytes::from(other_text), UploadRequest::new(path, link))
                    .await
                    .map(drop)
            }
            (_, Err(_)) => tree.remove_directory(path, IfNotEmpty::Fail, None).await,
        };

        let is_unavailable =
            outcome.as_ref().is_err_and(|error| error.kind() == dfs_client::ErrorKind::Unavailable);
        assert!(!is_unavailable, "{outcome:?}");
    }
}

/// Everything about a file or directory that a mirror must preserve.
#[derive(PartialEq)]
struct EntryContents {
    /// A description of the entry's metadata.
    metadata: String,
    bytes: Vec<u8>,
}

/// The entries of a snapshot, by path.
type Contents = BTreeMap<String, EntryContents>;

fn require_equal(actual: &Contents, expected: &Contents) {
    for name in actual.keys().chain(expected.keys()) {
        let actual = actual.get(name);
        let expected = expected.get(name);

        // Compare the metadata first, because it is short enough to print.
        assert_eq!(
            actual.map(|entry| &entry.metadata),
            expected.map(|entry| &entry.metadata),
            "{name}"
        );
        assert!(actual == expected, "{name} has other bytes");
    }
}

/// A seeded random number generator: SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % end
    }

    /// Returns a path of one to three components, each of them `a`, `b` or `c`.
    fn path(&mut self) -> String {
        let depth = 1 + self.below(3);
        let components: Vec<_> =
            (0..depth).map(|_| ["a", "b", "c"][self.below(3) as usize]).collect();
        components.join("/")
    }
}

/// A mirror matches its source's snapshot after random changes and interrupted mirror rounds.
///
/// Set `DFS_MIRROR_SEED` to get a different sequence of changes.
#[tokio::test]
async fn each_checkpoint_equals_its_source_however_rounds_are_interrupted() {
    let (source, target) = Site::pair().await;
    let mut random =
        Random(std::env::var("DFS_MIRROR_SEED").map_or(1, |seed| seed.parse().unwrap()));

    for round in 0..4 {
        for _ in 0..40 {
            source.change_at_random(&mut random).await;
        }

        // In one round, allow no memory for the snapshot diff, which forces a full comparison.
        let limits =
            if round % 3 == 2 { RoundLimits { differences_bytes: 0, ..LIMITS } } else { LIMITS };
        for _ in 0..2 {
            let names_min = 1 + random.below(12);
            target.interrupt(&source, limits, |names, _| names >= names_min).await;
            source.change_at_random(&mut random).await;
        }

        // Sometimes, delete the snapshot that the interrupted round is copying, as an administrator
        // might.
        if let Some(open_round) = target.role().await.round
            && round % 4 == 3
        {
            let goal = source
                .snapshots()
                .await
                .into_iter()
                .find(|info| info.id == open_round.goal.id)
                .unwrap();
            source.delete_snapshot(&goal.name).await;
        }

        target.mirror_and_check(&source, limits).await;
    }

    // Each site keeps only the latest mirror snapshot, apart from those that this test has read.
    let mut copies = target.snapshots().await;
    copies.retain(|info| !info.is_replaced_checkpoint());
    assert_eq!((source.snapshots().await.len(), copies.len()), (1, 1));

    check_reader_outlasts_round(&source, &target).await;
}

/// Checks that a reader of `latest` keeps its state and its paths while a round moves a file.
async fn check_reader_outlasts_round(source: &Site, target: &Site) {
    source.put("books/z", bytes(10, 1)).await.unwrap();
    target.mirror_and_check(source, LIMITS).await;

    let reader = target.admin.pinning_snapshots();
    let old_name = name(".snapshots/latest/books/z");
    reader.tree().stat(old_name.clone()).await.unwrap();

    source.admin.tree().move_name(name("books/z"), name("books/a")).await.unwrap();
    target.mirror_and_check(source, LIMITS).await;

    assert!(reader.tree().find(name(".snapshots/latest/books/a")).await.unwrap().is_none());
    assert_eq!(reader.get(&old_name.to_string()).await.unwrap(), bytes(10, 1));
    let mut listing = reader.tree().list(name(".snapshots/latest/books").prefix());
    assert_eq!(listing.next().await.unwrap().unwrap().name, old_name);

    let snapshots = reader.snapshots(FileName::new(ROOT).ok());
    assert!(!snapshots.diff(LATEST_SNAPSHOT, None).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_round_sends_only_changed_bytes_and_a_large_file_resumes() {
    let (source, target) = Site::pair().await;
    let file = source.put("old/large", bytes(5_000_000, 1)).await.unwrap();

    // Interrupt the mirror after 1 MB. The next round copies only the rest, plus at most 100 kB
    // again. `mirror_and_check` runs a round, and returns the bytes copied.
    assert!(target.interrupt(&source, LIMITS, |_, bytes| bytes >= 1_000_000).await);
    assert!(target.mirror_and_check(&source, LIMITS).await <= 4_100_000);

    // A move and a new link copy no bytes.
    let copy = target.admin.tree().stat(name("old/large")).await.unwrap();
    source.admin.tree().move_name(name("old"), name("new")).await.unwrap();
    source.admin.tree().link(file.inode, name("link"), IfExists::Fail).await.unwrap();
    assert_eq!(target.mirror_and_check(&source, LIMITS).await, 0);

    // An edit copies only the changed bytes, into the target's existing inode.
    source.admin.overwrite(&file, 1_234_567, &bytes(4096, 2)[..]).await.unwrap();
    assert_eq!(target.mirror_and_check(&source, LIMITS).await, 4096);
    assert_eq!(target.admin.tree().stat(name("new/large")).await.unwrap().inode, copy.inode);

    // The target is read-only.
    let outcome = target.put("new/other", vec![1]).await;
    assert!(
        matches!(outcome, Err(ClientError::Refused(Refusal::Mirror(MirrorRefusal::ReadOnly)))),
        "{outcome:?}"
    );
}

/// A failed mirror round leaves the target's last complete snapshot (its checkpoint) unchanged.
#[tokio::test]
async fn a_round_that_cannot_finish_leaves_the_checkpoint_alone() {
    let (source, target) = Site::pair().await;
    source.put("a", bytes(1000, 1)).await.unwrap();
    target.mirror_and_check(&source, LIMITS).await;
    let checkpoint = target.contents(".snapshots/latest").await;

    let progress = RoundProgress::default();
    let assert_round_fails = async |source: &Site, words: &str| {
        let error = target.run(source, LIMITS, &progress).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        require_equal(&target.contents(".snapshots/latest").await, &checkpoint);
    };

    // Pass the wrong cluster as the source.
    assert_round_fails(&target, "another source").await;

    // Exceed the target's quota.
    target.cluster.run(&["quota", ROOT, "--files", "2"]).succeeds();
    for text in ["a", "b", "c"] {
        source.put(text, bytes(1000, 2)).await.unwrap();
    }
    assert_round_fails(&source, "quota").await;

    // Delete the source's snapshot from which the target would continue.
    target.cluster.run(&["quota", ROOT, "--files", "none"]).succeeds();
    source.delete_snapshot(&source.snapshots().await[0].name).await;
    assert_round_fails(&source, "no longer has the snapshot").await;

    // Revoke the mirror's access to the source.
    source.cluster.run(&["revoke", ROOT, "--user", USER]).succeeds();
    assert_round_fails(&source, "at the source").await;
}

#[tokio::test]
async fn sites_switch_with_and_without_force_and_lose_no_write() {
    let (mut first, mut second) = Site::pair().await;
    first.put("early", bytes(1000, 1)).await.unwrap();
    second.mirror_and_check(&first, LIMITS).await;
    let checkpoint = second.contents(".snapshots/latest").await;

    // A forced promotion in the middle of a round returns to the last checkpoint.
    first.admin.tree().move_name(name("early"), name("moved/early")).await.unwrap();
    first.put("late", bytes(3_000_000, 2)).await.unwrap();
    assert!(second.interrupt(&first, LIMITS, |names, bytes| names >= 3 && bytes > 0).await);
    second.mirror().promote(Promotion::Forced).await.unwrap();
    second.admin.snapshots(FileName::new(ROOT).ok()).create("promoted").await.unwrap();
    require_equal(&second.contents(".snapshots/promoted").await, &checkpoint);
    second.put("after-disaster", bytes(1000, 3)).await.unwrap();

    // The old source has diverged, so it can become the target only if a snapshot keeps its
    // changes.
    let outcome = first.add(&mut second, None).await;
    assert!(
        matches!(&outcome, Err(MirrorError::Diverged(changes)) if changes.iter().any(|change| change.name[..] == *b"late")),
        "{outcome:?}"
    );
    first.add(&mut second, Some("lost")).await.unwrap();
    assert_eq!(first.mirror_and_check(&second, LIMITS).await, 1000);
    assert!(first.admin.get("projects/.snapshots/lost/late").await.unwrap() == bytes(3_000_000, 2));

    // A planned switch back needs one more round after the demotion.
    second.put("last", bytes(1000, 4)).await.unwrap();
    second.mirror().change(MirrorChange::Demote).await.unwrap();
    first.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap_err();
    first.mirror_and_check(&second, LIMITS).await;
    first.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap();
    first.admin.tree().delete(name("last"), None).await.unwrap();

    // `second` becomes the target again. It copies no bytes, and receives the deletion.
    second.add(&mut first, None).await.unwrap();
    assert_eq!(second.mirror_and_check(&first, LIMITS).await, 0);
    assert_eq!(second.admin.tree().find(FileTarget::from(name("last"))).await.unwrap(), None);
}

/// A forced promotion rolls a half-applied mirror round back to exactly the last snapshot.
///
/// This includes directories with a quota ("marked") and parents that an upload created implicitly.
#[tokio::test]
async fn a_restore_is_exact_also_with_marked_and_implicit_directories() {
    let (source, target) = Site::pair().await;
    for text in ["old/file", "h/g/p/f"] {
        source.put(text, bytes(10, 1)).await.unwrap();
    }
    target.mirror_and_check(&source, LIMITS).await;
    let checkpoint = target.contents(".snapshots/latest").await;

    target.cluster.run(&["quota", ROOT, "--files", "9"]).succeeds();
    source.admin.tree().delete(name("old/file"), None).await.unwrap();
    source.admin.tree().move_name(name("h/g/p/f"), name("h/g/p/a")).await.unwrap();
    for number in 0..5 {
        source.put(&format!("new/{number}"), Vec::new()).await.unwrap();
    }

    // The quota stops the round only after it has applied the deletion and the move.
    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap_err();

    target.cluster.run(&["quota", "projects/new", "--files", "100"]).succeeds();
    target.mirror().promote(Promotion::Forced).await.unwrap();
    require_equal(
        &target.contents(&format!(".snapshots/{}", target.snapshots().await[0].name)).await,
        &checkpoint,
    );
}

#[tokio::test]
async fn a_tree_with_the_longest_names_can_be_deleted() {
    let (source, target) = Site::pair().await;
    // Build a path that has exactly `NAME_BYTES_MAX` bytes, including the mirrored directory.
    let longest = format!("x/{}", format!("{}/", "d".repeat(199)).repeat(NAME_BYTES_MAX / 200 + 1));
    let longest = format!("{}f", &longest[..NAME_BYTES_MAX - ROOT.len() - 2]);
    source.put(&longest, Vec::new()).await.unwrap();
    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap();

    source.admin.tree().delete(name(&longest), None).await.unwrap();
    target.mirror_and_check(&source, LIMITS).await;
}

#[tokio::test]
async fn a_verification_finds_what_a_round_has_missed_and_a_resync_sends_only_that() {
    let (source, target) = Site::pair().await;
    for (text, size) in
        [("same", 5_000_000), ("bytes", 3000), ("mode", 10), ("missing", 10), ("x", 7), ("y", 7)]
    {
        source.put(text, bytes(size, 1)).await.unwrap();
    }
    for (text, link) in [("x", "x2"), ("y", "y2")] {
        let file = source.admin.tree().stat(name(text)).await.unwrap();
        source.admin.tree().link(file.inode, name(link), IfExists::Fail).await.unwrap();
    }

    target.mirror_and_check(&source, RoundLimits::default()).await;
    let verify = async || {
        target
            .mirror()
            .verify(&source.user, ComparedBytes::Sample, &RoundProgress::default())
            .await
            .unwrap()
    };
    assert_eq!(verify().await.differences, 0);

    // Simulate a bug: complete a round without applying the changes of its snapshot.
    let tree = source.admin.tree();
    source.put("bytes", bytes(3000, 2)).await.unwrap();
    tree.set_attributes(
        name("mode"),
        AttributeChange { mode: Some(0o600.into()), ..Default::default() },
        None,
    )
    .await
    .unwrap();
    tree.move_name(name("missing"), name("new")).await.unwrap();
    tree.exchange(ExchangeNames { paths: [name("x2").into(), name("y2").into()], expected: None })
        .await
        .unwrap();

    let directory = FileTarget::from(FileName::new(ROOT).unwrap());
    let from = target.role().await.base().map(|base| base.goal.id);
    let goal =
        ask_once(&source.cluster, USER, None, TakeMirrorSnapshot { directory: directory.clone() })
            .await;
    let session = Some(target.user.sessions().open("").await.unwrap().id());
    for step in [RoundStep::Begin { from, goal }, RoundStep::Complete] {
        ask_once(
            &target.cluster,
            &target.user.identity().name,
            session,
            AdvanceMirror { directory: directory.clone(), step },
        )
        .await;
    }

    let differences: Vec<_> = verify()
        .await
        .named
        .iter()
        .map(|(name, difference)| format!("{name}: {difference}"))
        .collect();
    let expected = [
        "./: different attributes",
        "bytes: different contents",
        "missing: not at the source",
        "mode: different attributes",
        "new: missing",
    ];
    assert!(
        differences[..5] == expected
            && differences.len() > 5
            && differences[5].ends_with("different hard links"),
        "{differences:?}"
    );
    assert!(target.admin.admin().status().await.unwrap().has(ProblemKind::MirrorDiffers));

    // A resync copies only the files that differ: `bytes`, `new`, and two 7-byte hard-linked files.
    target.mirror().change(MirrorChange::Resync(target.role().await.source)).await.unwrap();
    assert_eq!(target.mirror_and_check(&source, LIMITS).await, 3000 + 10 + 7 + 7);
    assert!(!target.admin.admin().status().await.unwrap().has(ProblemKind::MirrorDiffers));
    assert!(
        target.snapshots().await.iter().any(|info| info.is_held) && verify().await.differences == 0
    );

    // No sample clears recorded differences, because it could miss them.
    source.put("large", bytes(2 << 20, 3)).await.unwrap();
    target.mirror_and_check(&source, LIMITS).await;
    let verdict = AdvanceMirror { directory, step: RoundStep::Verified(1) };
    ask_once(&target.cluster, &target.user.identity().name, None, verdict).await;
    let weekly = RoundProgress::default();
    target.mirror().verify_only(&source.user, ComparedBytes::Sample, &weekly).await.unwrap();
    assert!(weekly.bytes.into_inner() < 4 << 20);
    assert_eq!(target.role().await.verified.unwrap().differences, 1);

    let progress = RoundProgress::default();
    target.mirror().verify(&source.user, ComparedBytes::Sample, &progress).await.unwrap();
    assert!(progress.bytes.into_inner() > 2 << 20);
}

/// Sends a request directly to the leader as `user`, bypassing the client library's checks.
async fn ask_once<R>(
    cluster: &Cluster,
    user: &str,
    session: Option<SessionId>,
    request: R,
) -> <Once<R> as Request>::Reply
where
    Once<R>: Request,
{
    let peer = TestPeer::new(cluster, Role::Client, user);
    let leader = destination(cluster, "metadata-1");

    let first_tried = peer.call(&leader, &ShowTime {}).await.unwrap().time;
    let id = RequestId(dfs_client::World::production("test").entropy.wide_number());
    let key = RequestKey {
        id,
        first_tried,
        time: FileTime(1),
        operation: OperationId(1),
        session,
        program: None,
    };
    peer.call(&leader, &Once { key, request }).await.unwrap()
}

#[tokio::test]
async fn rounds_that_fail_or_are_interrupted_leave_no_uploads() {
    let (source, target) = Site::pair().await;
    let open_uploads = async || {
        let request = ListUploads { prefix: Default::default(), after: None, limit: 10 };
        target.admin.tree().list_uploads_page(&request).await.unwrap().uploads.len()
    };

    let edited_file = source.put("edited", bytes(10, 1)).await.unwrap();
    target.mirror_and_check(&source, LIMITS).await;

    // A round fails because two files of 9 MiB exceed the target's quota.
    target.cluster.run(&["quota", ROOT, "--bytes", "1MiB"]).succeeds();
    source.put("new", bytes(9 << 20, 2)).await.unwrap();
    source.admin.overwrite(&edited_file, 0, &bytes(9 << 20, 3)[..]).await.unwrap();
    let progress = RoundProgress::default();
    let failure = target.run(&source, RoundLimits::default(), &progress).await.unwrap_err();
    assert!(failure.to_string().contains("quota"), "{failure}");
    assert_eq!(open_uploads().await, 0);

    // Interrupt a round while it has open uploads.
    let has_uploads = async { while open_uploads().await < 2 {} };
    tokio::select! {
        biased;
        () = has_uploads => {}
        _ = target.run(&source, RoundLimits::default(), &progress) => {}
    }

    // A forced promotion aborts those uploads, and makes the target writable.
    target.mirror().promote(Promotion::Forced).await.unwrap();
    assert_eq!(open_uploads().await, 0);
    target.put("written", bytes(10, 4)).await.unwrap();
}

/// A mirror round succeeds even if the previous snapshot (its base), which it deletes at the end,
/// is already gone.
#[tokio::test]
async fn a_round_succeeds_if_another_run_has_released_its_base() {
    let (source, target) = Site::pair().await;
    target.mirror_and_check(&source, LIMITS).await;
    let base = source.snapshots().await.remove(0);
    let checkpoint = target.role().await.checkpoint;

    // Poll the round only until the target has its new snapshot. The round has not yet deleted the
    // source's previous snapshot, because it closes its session first.
    let progress = RoundProgress::default();
    let mut round = Box::pin(target.run(&source, LIMITS, &progress));
    let deadline = tokio::time::Instant::now() + Duration::from_secs(300);
    while target.role().await.checkpoint == checkpoint {
        assert!(tokio::time::Instant::now() < deadline, "the round did not reach a new checkpoint");
        let outcome = futures_util::FutureExt::now_or_never(round.as_mut());
        assert!(outcome.is_none(), "{outcome:?}");
    }

    source.delete_snapshot(&base.name).await;
    round.await.unwrap();
}

#[tokio::test]
async fn a_file_that_the_target_has_lost_is_copied_again() {
    let (source, target) = Site::pair().await;
    let tree = source.admin.tree();
    let content = bytes(80_000, 109);
    let file = source.put("old/file", content.clone()).await.unwrap();
    tree.link(file.inode, name("link"), IfExists::Fail).await.unwrap();
    source.put("intact", bytes(1000, 1)).await.unwrap();
    target.mirror_and_check(&source, LIMITS).await;

    assert!(flip_bits(&target.cluster, "storage-1", &content[..32]) > 0);
    target.cluster.run(&["get", "--verify-only", "projects/link"]).fails(7, "is damaged");
    wait_until("the leader knows the loss", || {
        target.cluster.run(&["status"]).stdout.contains("cannot be read")
    });

    // The lost file has two names, and its directory moves. The round is interrupted after the
    // upload, and no other bytes are sent.
    let from = name("old").into();
    let to = name("new").into();
    tree.rename(MoveName { from, to, replaces: false, expected: None }).await.unwrap();
    assert!(target.interrupt(&source, LIMITS, |_, bytes| bytes > 0).await);
    for _ in 0..2 {
        assert_eq!(target.mirror_and_check(&source, LIMITS).await, 0);
    }
}
