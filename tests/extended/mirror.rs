//! Promises 210 to 213. Tests the rounds of a mirror between two clusters with different authorities.
//! [`commands`] has the command line and the service.

use dfs_client::{
    Client, ClientError, ComparedBytes, FileInfo, FileName, FileTarget, InodeId, MirrorError, Mirrors, Replace,
    RoundLimits, RoundProgress, TargetOptions, UploadRequest,
};
use dfs_core::health::ProblemKind;
use dfs_core::id::{OperationId, RequestId, Role, SessionId};
use dfs_core::limit::NAME_BYTES_MAX;
use dfs_core::refusal::Refusal;
use dfs_core::time::FileTime;
use dfs_core::wire::Request;
use dfs_core::wire::metadata::*;
use dfs_tests::cluster::{Cluster, bytes, two_clusters};
use dfs_tests::peer::{TestPeer, destination};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::sleep;

const ROOT: &str = "projects";
const USER: &str = "other-site";
/// Files of a few hundred kilobytes need several commits.
const LIMITS: RoundLimits = RoundLimits { piece_bytes: 100_000, differences_bytes: usize::MAX };

fn name(text: &str) -> FileName {
    FileName::new(format!("{ROOT}/{text}")).unwrap()
}

struct Site {
    cluster: Cluster,
    admin: Client,
    /// The user of its present role. It has only the rights that a mirror needs here.
    user: Client,
}

impl Site {
    async fn new(cluster: Cluster) -> Site {
        cluster.run(&["mkdir", ROOT]).succeeds();
        let admin = Client::connect(cluster.path()).await.unwrap();
        Site { cluster, user: admin.clone(), admin }
    }

    /// Returns a source and its target.
    async fn pair() -> (Site, Site) {
        let [source, target] = two_clusters();
        let (mut source, mut target) = (Site::new(source).await, Site::new(target).await);
        target.add(&mut source, None).await.unwrap();
        (source, target)
    }

    async fn add(&mut self, source: &mut Site, keep: Option<&str>) -> Result<(), MirrorError> {
        source.mirror().allow(USER).await?;
        source.become_user(USER).await;
        let options = TargetOptions { needs_schedule: false, keep: keep.map(str::to_owned), ..Default::default() };
        let user = self.mirror().add(&source.mirror(), &options).await?;
        self.become_user(&user).await;
        Ok(())
    }

    async fn become_user(&mut self, name: &str) {
        let file = self.cluster.path().join(format!("{name}.toml"));
        if !file.exists() {
            self.cluster.run(&["users", "issue", name, "--output", file.to_str().unwrap()]).succeeds();
        }
        self.user = Client::connect(file).await.unwrap();
    }

    fn mirror(&self) -> Mirrors {
        self.admin.mirrors(FileName::new(ROOT).ok())
    }

    async fn role(&self) -> TargetRole {
        self.mirror().show().await.unwrap().mirror.unwrap().target().unwrap().clone()
    }

    async fn snapshots(&self) -> Vec<SnapshotInfo> {
        self.admin.snapshots(FileName::new(ROOT).ok()).list().await.unwrap()
    }

    async fn delete_snapshot(&self, name: &str) {
        self.admin.snapshots(FileName::new(ROOT).ok()).change(name, SnapshotAction::Delete).await.unwrap();
    }

    async fn put(&self, text: &str, content: Vec<u8>) -> Result<FileInfo, ClientError> {
        let request = UploadRequest { replace: Replace::Any, ..UploadRequest::new(name(text), FileTime(7)) };
        self.admin.upload(bytes::Bytes::from(content), request).await
    }

    async fn run(
        &self,
        source: &Site,
        limits: RoundLimits,
        progress: &RoundProgress,
    ) -> Result<MirrorGoal, MirrorError> {
        self.user.mirrors(FileName::new(ROOT).ok()).run_round(&source.user, limits, progress).await
    }

    /// Runs a round, and cancels it once `has_done_enough` returns true. Returns false if the round ends first.
    async fn interrupt(&self, source: &Site, limits: RoundLimits, has_done_enough: impl Fn(u64, u64) -> bool) -> bool {
        let progress = RoundProgress::default();
        let enough = async {
            while !has_done_enough(progress.names.load(Ordering::Relaxed), progress.bytes.load(Ordering::Relaxed)) {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! {
            biased;
            () = enough => true,
            ended = self.run(source, limits, &progress) => ended.map(|_| false).unwrap(),
        }
    }

    /// Runs a round, and requires that its snapshot equals that of the source. Returns the bytes that it has copied.
    async fn follow(&self, source: &Site, limits: RoundLimits) -> u64 {
        let progress = RoundProgress::default();
        let goal = self.run(source, limits, &progress).await.unwrap();
        let original = source.snapshots().await.into_iter().find(|info| info.id == goal.id).unwrap();
        let expected = source.contents(&format!(".snapshots/{}", original.name)).await;
        require_equal(&self.contents(".snapshots/latest").await, &expected);
        progress.bytes.into_inner()
    }

    /// Describes all that is in a snapshot, without asking for differences.
    async fn contents(&self, snapshot: &str) -> Contents {
        let (tree, top) = (self.admin.tree(), name(snapshot));
        let (peer, leader) =
            (TestPeer::new(&self.cluster, Role::Admin, "root"), destination(&self.cluster, "metadata-1"));
        let (mut waiting, mut all) = (vec![tree.find(top.clone()).await.unwrap().unwrap()], Contents::new());
        let mut first_names = BTreeMap::new();
        while let Some(entry) = waiting.pop() {
            let path = entry.text().to_string()[top.as_bytes().len()..].to_owned();
            let (facts, content) = match &entry {
                ListEntry::Directory(directory) => {
                    let request = ListLevel { start: InodeId::ROOT, prefix: entry.text(), after: None, limit: 1000 };
                    waiting.extend(tree.list_level_page(&request).await.unwrap().entries);
                    (format!("{} entries, kept: {}", directory.entries, directory.is_kept), Vec::new())
                }
                ListEntry::File(file) => {
                    let first = first_names.entry(file.inode).or_insert_with(|| path.clone());
                    let digests =
                        peer.call(&leader, &TraceInode { revision: file.revision() }).await.unwrap().unwrap().digests;
                    let content = self.admin.download(file, &Default::default()).unwrap().read_all().await.unwrap();
                    (
                        format!("{} names like {first}, {} bytes of data, {digests:?}", file.links, file.data_bytes),
                        content,
                    )
                }
            };
            all.insert(path, (format!("{facts}, {:?}, {:?}", entry.attributes(), entry.extended()), content));
        }
        all
    }

    /// Makes one change with few names, so that they are often swapped and used again. Many are refused.
    async fn change_at_random(&self, random: &mut Random) {
        let (tree, [text, other]) = (self.admin.tree(), [random.path(), random.path()]);
        let (path, to, seed) = (name(&text), name(&other), random.below(u64::MAX));
        let file = tree.stat(path.clone()).await;
        let size = [0, 1, 5000, 250_000][random.below(4) as usize];
        let changed = match (random.below(14), file) {
            (0..=2, _) => self.put(&text, bytes(size, seed)).await.map(drop),
            (3, _) => tree.make_directory(path, FileTime(8)).await.map(drop),
            (4 | 5, _) => tree
                .rename(MoveName { from: path.into(), to: to.into(), replaces: true, expected: None })
                .await
                .map(drop),
            (6 | 7, _) => {
                tree.exchange(ExchangeNames { paths: [path.into(), to.into()], expected: None }).await.map(drop)
            }
            (8, _) => {
                let (mode, owner) =
                    (Some((seed as u32 & 0o7777).into()), Some(FileOwner { user: seed as u32 % 3, group: 1 }));
                let extended = ExtendedChange { name: "user.a".to_owned(), value: (size > 0).then(|| bytes(9, seed)) };
                tree.set_attributes(path, AttributeChange { mode, owner, ..Default::default() }, Some(extended))
                    .await
                    .map(drop)
            }
            (9 | 10, Ok(file)) => tree.link(file.inode, to, true).await.map(drop),
            (11 | 12, Ok(file)) if file.attributes.file_type == FileType::Regular => {
                self.admin.overwrite(&file, random.below(300_000), &bytes(size.max(1), seed)[..]).await.unwrap();
                let modified = seed.is_multiple_of(2).then_some(file.attributes.modified);
                tree.set_attributes(path, AttributeChange { modified, ..Default::default() }, None).await.map(drop)
            }
            (_, Ok(_)) => tree.delete(path, None).await.map(drop),
            (9, Err(_)) => {
                let link = FileAttributes { file_type: FileType::Symlink, ..FileTime(9).into() };
                self.admin.upload(bytes::Bytes::from(other), UploadRequest::new(path, link)).await.map(drop)
            }
            (_, Err(_)) => tree.remove_directory(path, false, None).await,
        };
        assert!(
            changed.as_ref().err().is_none_or(|error| error.kind() != dfs_client::ErrorKind::Unavailable),
            "{changed:?}"
        );
    }
}

/// For each name, its facts and its bytes.
type Contents = BTreeMap<String, (String, Vec<u8>)>;

fn require_equal(found: &Contents, expected: &Contents) {
    for name in found.keys().chain(expected.keys()) {
        let [found, expected] = [found, expected].map(|contents| contents.get(name));
        assert_eq!(found.map(|it| &it.0), expected.map(|it| &it.0), "{name}");
        assert!(found == expected, "{name} has other bytes");
    }
}

/// SplitMix64.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % end
    }

    fn path(&mut self) -> String {
        Vec::from_iter((0..=self.below(3)).map(|_| ["a", "b", "c"][self.below(3) as usize])).join("/")
    }
}

/// `DFS_MIRROR_SEED` selects other changes.
#[tokio::test]
async fn each_checkpoint_equals_its_source_however_rounds_are_interrupted() {
    let (source, target) = Site::pair().await;
    let mut random = Random(std::env::var("DFS_MIRROR_SEED").map_or(1, |seed| seed.parse().unwrap()));
    for round in 0..4 {
        for _ in 0..40 {
            source.change_at_random(&mut random).await;
        }
        let limits = if round % 3 == 2 { RoundLimits { differences_bytes: 0, ..LIMITS } } else { LIMITS };
        for _ in 0..2 {
            let enough = 1 + random.below(12);
            target.interrupt(&source, limits, |names, _| names >= enough).await;
            source.change_at_random(&mut random).await;
        }
        // An administrator deletes the goal of an open round.
        if let Some(open) = target.role().await.round.filter(|_| round % 4 == 3) {
            let goal = source.snapshots().await.into_iter().find(|info| info.id == open.goal.id).unwrap();
            source.delete_snapshot(&goal.name).await;
        }
        target.follow(&source, limits).await;
    }
    assert_eq!((source.snapshots().await.len(), target.snapshots().await.len()), (1, 1));
}

#[tokio::test]
async fn a_round_sends_only_changed_bytes_and_a_large_file_resumes() {
    let (source, target) = Site::pair().await;
    let file = source.put("old/large", bytes(5_000_000, 1)).await.unwrap();
    assert!(target.interrupt(&source, LIMITS, |_, bytes| bytes >= 1_000_000).await);
    assert!(target.follow(&source, LIMITS).await <= 4_100_000);
    let copy = target.admin.tree().stat(name("old/large")).await.unwrap();
    source.admin.tree().move_name(name("old"), name("new")).await.unwrap();
    source.admin.tree().link(file.inode, name("link"), false).await.unwrap();
    assert_eq!(target.follow(&source, LIMITS).await, 0);
    source.admin.overwrite(&file, 1_234_567, &bytes(4096, 2)[..]).await.unwrap();
    assert_eq!(target.follow(&source, LIMITS).await, 4096);
    assert_eq!(target.admin.tree().stat(name("new/large")).await.unwrap().inode, copy.inode);
    let refused = target.put("new/other", vec![1]).await;
    assert!(matches!(refused, Err(ClientError::Refused(Refusal::Mirror(MirrorRefusal::ReadOnly)))), "{refused:?}");
}

#[tokio::test]
async fn a_round_that_cannot_finish_leaves_the_checkpoint_alone() {
    let (source, target) = Site::pair().await;
    source.put("a", bytes(1000, 1)).await.unwrap();
    target.follow(&source, LIMITS).await;
    let (before, progress) = (target.contents(".snapshots/latest").await, RoundProgress::default());
    let fails = async |source: &Site, words: &str| {
        let error = target.run(source, LIMITS, &progress).await.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
        require_equal(&target.contents(".snapshots/latest").await, &before);
    };
    fails(&target, "another source").await;
    target.cluster.run(&["quota", ROOT, "--files", "2"]).succeeds();
    for text in ["a", "b", "c"] {
        source.put(text, bytes(1000, 2)).await.unwrap();
    }
    fails(&source, "quota").await;
    target.cluster.run(&["quota", ROOT, "--files", "none"]).succeeds();
    source.delete_snapshot(&source.snapshots().await[0].name).await;
    fails(&source, "no longer has the snapshot").await;
    source.cluster.run(&["revoke", ROOT, "--user", USER]).succeeds();
    fails(&source, "at the source").await;
}

#[tokio::test]
async fn sites_switch_with_and_without_force_and_lose_no_write() {
    let (mut first, mut second) = Site::pair().await;
    first.put("early", bytes(1000, 1)).await.unwrap();
    second.follow(&first, LIMITS).await;
    let before = second.contents(".snapshots/latest").await;
    first.admin.tree().move_name(name("early"), name("moved/early")).await.unwrap();
    first.put("late", bytes(3_000_000, 2)).await.unwrap();
    assert!(second.interrupt(&first, LIMITS, |names, bytes| names >= 3 && bytes > 0).await);
    second.mirror().promote(true).await.unwrap();
    second.admin.snapshots(FileName::new(ROOT).ok()).create("promoted").await.unwrap();
    require_equal(&second.contents(".snapshots/promoted").await, &before);
    second.put("after-disaster", bytes(1000, 3)).await.unwrap();

    let refused = first.add(&mut second, None).await;
    assert!(
        matches!(&refused, Err(MirrorError::Diverged(all)) if all.iter().any(|it| it.name[..] == *b"late")),
        "{refused:?}"
    );
    first.add(&mut second, Some("lost")).await.unwrap();
    assert_eq!(first.follow(&second, LIMITS).await, 1000);
    assert!(first.admin.get("projects/.snapshots/lost/late").await.unwrap() == bytes(3_000_000, 2));

    second.put("last", bytes(1000, 4)).await.unwrap();
    second.mirror().change(MirrorChange::Demote).await.unwrap();
    first.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap_err();
    first.follow(&second, LIMITS).await;
    first.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap();
    first.admin.tree().delete(name("last"), None).await.unwrap();
    second.add(&mut first, None).await.unwrap();
    assert_eq!(second.follow(&first, LIMITS).await, 0);
    assert_eq!(second.admin.tree().find(FileTarget::from(name("last"))).await.unwrap(), None);
}

#[tokio::test]
async fn a_restore_is_exact_also_with_marked_and_implicit_directories() {
    let (source, target) = Site::pair().await;
    for text in ["old/file", "h/g/p/f"] {
        source.put(text, bytes(10, 1)).await.unwrap();
    }
    target.follow(&source, LIMITS).await;
    let before = target.contents(".snapshots/latest").await;
    target.cluster.run(&["quota", ROOT, "--files", "9"]).succeeds();
    source.admin.tree().delete(name("old/file"), None).await.unwrap();
    source.admin.tree().move_name(name("h/g/p/f"), name("h/g/p/a")).await.unwrap();
    for number in 0..5 {
        source.put(&format!("new/{number}"), Vec::new()).await.unwrap();
    }
    // The quota stops the round only after it has applied the deletion and the move.
    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap_err();
    target.cluster.run(&["quota", "projects/new", "--files", "100"]).succeeds();
    target.mirror().promote(true).await.unwrap();
    require_equal(&target.contents(&format!(".snapshots/{}", target.snapshots().await[0].name)).await, &before);
}

#[tokio::test]
async fn a_tree_with_the_longest_names_can_be_deleted() {
    let (source, target) = Site::pair().await;
    let longest = format!("x/{}", format!("{}/", "d".repeat(199)).repeat(NAME_BYTES_MAX / 200 + 1));
    let longest = format!("{}f", &longest[..NAME_BYTES_MAX - ROOT.len() - 2]);
    source.put(&longest, Vec::new()).await.unwrap();
    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap();
    source.admin.tree().delete(name(&longest), None).await.unwrap();
    target.follow(&source, LIMITS).await;
}

#[tokio::test]
async fn a_verification_finds_what_a_round_has_missed_and_a_resync_sends_only_that() {
    let (source, target) = Site::pair().await;
    for (text, size) in [("same", 5_000_000), ("bytes", 3000), ("mode", 10), ("missing", 10), ("x", 7), ("y", 7)] {
        source.put(text, bytes(size, 1)).await.unwrap();
    }
    for (text, link) in [("x", "x2"), ("y", "y2")] {
        let file = source.admin.tree().stat(name(text)).await.unwrap();
        source.admin.tree().link(file.inode, name(link), false).await.unwrap();
    }
    target.follow(&source, RoundLimits::default()).await;
    let verify =
        async || target.mirror().verify(&source.user, ComparedBytes::Sample, &RoundProgress::default()).await.unwrap();
    assert_eq!(verify().await.differences, 0);

    // Simulate a bug: complete a round without applying the changes of its snapshot.
    let tree = source.admin.tree();
    source.put("bytes", bytes(3000, 2)).await.unwrap();
    tree.set_attributes(name("mode"), AttributeChange { mode: Some(0o600.into()), ..Default::default() }, None)
        .await
        .unwrap();
    tree.move_name(name("missing"), name("new")).await.unwrap();
    tree.exchange(ExchangeNames { paths: [name("x2").into(), name("y2").into()], expected: None }).await.unwrap();
    let (directory, from) =
        (FileTarget::from(FileName::new(ROOT).unwrap()), target.role().await.base().map(|it| it.goal.id));
    let goal = ask_once(&source.cluster, USER, None, TakeMirrorSnapshot { directory: directory.clone() }).await;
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
    let found = Vec::from_iter(verify().await.named.iter().map(|(name, how)| format!("{name}: {how}")));
    let expected = [
        "./: other attributes",
        "bytes: other bytes",
        "missing: not at the source",
        "mode: other attributes",
        "new: missing",
    ];
    assert!(found[..5] == expected && found.len() > 5 && found[5].ends_with("other hard links"), "{found:?}");
    assert!(target.admin.admin().status().await.unwrap().has(ProblemKind::MirrorDiffers));

    target.mirror().change(MirrorChange::Resync(target.role().await.source)).await.unwrap();
    assert_eq!(target.follow(&source, LIMITS).await, 3000 + 10 + 7 + 7);
    assert!(!target.admin.admin().status().await.unwrap().has(ProblemKind::MirrorDiffers));
    assert!(target.snapshots().await[0].is_held && verify().await.differences == 0);
}

/// Sends a request as a user, without the checks of a client.
async fn ask_once<R>(
    cluster: &Cluster,
    user: &str,
    session: Option<SessionId>,
    request: R,
) -> <Once<R> as Request>::Reply
where
    Once<R>: Request,
{
    let (peer, leader) = (TestPeer::new(cluster, Role::Client, user), destination(cluster, "metadata-1"));
    let first_tried = peer.call(&leader, &ShowTime {}).await.unwrap();
    let id = RequestId(dfs_client::World::production("test").entropy.wide_number());
    let key = RequestKey { id, first_tried, time: FileTime(1), operation: OperationId(1), session };
    peer.call(&leader, &Once { key, request }).await.unwrap()
}

#[tokio::test]
async fn rounds_that_fail_or_are_interrupted_leave_no_uploads() {
    let (source, target) = Site::pair().await;
    let open_uploads = async || {
        let request = ListUploads { prefix: Default::default(), after: None, limit: 10 };
        target.admin.tree().list_uploads_page(&request).await.unwrap().uploads.len()
    };
    let edited = source.put("edited", bytes(10, 1)).await.unwrap();
    target.follow(&source, LIMITS).await;
    target.cluster.run(&["quota", ROOT, "--bytes", "1MiB"]).succeeds();
    source.put("new", bytes(9 << 20, 2)).await.unwrap();
    source.admin.overwrite(&edited, 0, &bytes(9 << 20, 3)[..]).await.unwrap();
    let progress = RoundProgress::default();
    let failure = target.run(&source, RoundLimits::default(), &progress).await.unwrap_err();
    assert!(failure.to_string().contains("quota"), "{failure}");
    assert_eq!(open_uploads().await, 0);

    let has_uploads = async { while open_uploads().await < 2 {} };
    tokio::select! {
        biased;
        () = has_uploads => {}
        _ = target.run(&source, RoundLimits::default(), &progress) => {}
    }
    target.mirror().promote(true).await.unwrap();
    assert_eq!(open_uploads().await, 0);
    target.put("written", bytes(10, 4)).await.unwrap();
}

#[tokio::test]
async fn a_round_succeeds_if_another_run_has_released_its_base() {
    let (source, target) = Site::pair().await;
    target.follow(&source, LIMITS).await;
    let base = source.snapshots().await.remove(0);
    let checkpoint = target.role().await.checkpoint;

    // Advance the round one step at a time. After completing, it ends its session, and only then releases its base.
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
