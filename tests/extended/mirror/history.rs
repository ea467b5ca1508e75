//! A failback to a site that has older versions and nested snapshots.

use super::*;
use dfs_client::Promotion;
use dfs_core::model::{IfExists, IfNotEmpty, Principal, Right};

impl Site {
    pub(super) async fn rename(&self, from: &str, to: &str) {
        self.admin.tree().move_name(name(from), name(to)).await.unwrap();
    }

    async fn read(&self, path: &str) -> Vec<u8> {
        self.admin.get(format!("{ROOT}/{path}").as_str()).await.unwrap()
    }

    async fn append(&self, path: &str, content: Vec<u8>) {
        let request = UploadRequest {
            replace: Replace::Append,
            ..UploadRequest::new(name(path), FileTime(8))
        };
        self.admin.upload(bytes::Bytes::from(content), request).await.unwrap();
    }

    /// Returns the inode of a directory, to which its grants, quota and snapshots belong.
    async fn inode(&self, path: &str) -> InodeId {
        self.admin.tree().find(name(path)).await.unwrap().unwrap().inode()
    }

    /// Runs a round, and verifies all bytes. Returns the number of bytes copied.
    async fn mirror_and_verify(&self, source: &Site) -> u64 {
        let progress = RoundProgress::default();
        self.run(source, LIMITS, &progress).await.unwrap();

        let verification = self
            .user
            .mirrors(FileName::new(ROOT).ok())
            .verify(&source.user, ComparedBytes::All, &RoundProgress::default())
            .await
            .unwrap();
        assert_eq!(verification.differences, 0, "{:?}", verification.named);
        progress.bytes.into_inner()
    }

    /// Makes [`ROOT`] a bucket that retains each new version for a day.
    async fn lock_bucket(&self) -> InodeId {
        let request = CreateBucket {
            name: ROOT.parse().unwrap(),
            owner: None,
            adopts: true,
            has_locking: true,
            acl: BucketAcl::new(),
        };
        let bucket = self.admin.buckets().create(&request).await.unwrap().directory;

        let locking =
            Locking { default: Some((RetentionMode::Compliance, RetentionPeriod::Days(1))) };
        self.admin.buckets().change(bucket, BucketChange::Locking(locking)).await.unwrap();
        bucket
    }

    /// Returns the key and size of each version of a file. A delete marker has the size 0.
    async fn versions(&self, bucket: InodeId) -> Vec<String> {
        let keys = KeySelection {
            bucket,
            prefix: String::new(),
            delimiter: String::new(),
            after: String::new(),
            limit: 100,
        };
        let peer = TestPeer::new(&self.cluster, Role::Admin, "root");
        let leader = destination(&self.cluster, "metadata-1");
        let page = peer.call(&leader, &ListVersions { keys, after: None }).await.unwrap();

        let mut versions = Vec::new();
        for item in page.items {
            if let KeyItem::One(version) = item
                && !version.key.ends_with('/')
            {
                versions.push(format!("{} {}", version.key, version.size));
            }
        }
        versions
    }
}

#[tokio::test]
async fn a_mirrored_bucket_drops_leading_slashes_like_its_original() {
    let (source, target) = Site::pair().await;
    let rule = ExtendedChange { name: DROP_SLASHES_ATTRIBUTE.to_owned(), value: Some(Vec::new()) };
    let directory = FileTarget::Inode(source.lock_bucket().await);
    source.admin.tree().set_attributes(directory, Default::default(), Some(rule)).await.unwrap();

    target.mirror_and_verify(&source).await;
    target.mirror().change(MirrorChange::Promote { is_forced: true }).await.unwrap();
    target.lock_bucket().await;
    let found = target.admin.buckets().find(&ROOT.parse().unwrap()).await.unwrap();
    assert!(*found.drops_leading_slashes);
}

#[tokio::test]
async fn a_resync_by_path_leaves_no_grant_on_another_directory() {
    let (mut first, mut second) = Site::pair().await;
    first.put("open/f", bytes(10, 1)).await.unwrap();
    first.put("secret/g", bytes(20, 2)).await.unwrap();
    let staff = Principal::Group("staff".to_owned());
    first.admin.grants().grant(name("open"), staff.clone(), Right::Read.broad()).await.unwrap();

    first.mirror().change(MirrorChange::Demote).await.unwrap();
    second.mirror_and_check(&first, LIMITS).await;
    second.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap();
    first.add(&mut second, None).await.unwrap();

    // No round has told the old source which directories are the originals of its own.
    second.rename("open", "moved").await;
    second.rename("secret", "open").await;
    first.mirror().change(MirrorChange::Resync(first.role().await.source)).await.unwrap();
    first.mirror_and_verify(&second).await;

    assert!(first.admin.grants().of(&staff).await.unwrap().is_empty());
    let offers = first.mirror().deleted_settings().await.unwrap();
    assert!(offers[0].grants.contains_key(&staff));
}

#[tokio::test]
async fn an_old_source_keeps_its_snapshots_and_versions() {
    let (mut first, mut second) = Site::pair().await;
    first.put("alice/in/f", bytes(1000, 1)).await.unwrap();
    first.put("bob/g", bytes(2000, 2)).await.unwrap();
    for directory in ["alice", "bob"] {
        first.admin.snapshots(Some(name(directory))).create("monday").await.unwrap();
    }
    let bob = first.inode("bob").await;

    first.mirror().change(MirrorChange::Demote).await.unwrap();
    second.mirror_and_check(&first, LIMITS).await;
    second.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap();
    first.add(&mut second, None).await.unwrap();

    // One root is renamed and the other deleted, while names cross their boundaries.
    second.rename("bob/g", "alice/g").await;
    second.admin.tree().remove_directory(name("bob"), IfNotEmpty::Fail, None).await.unwrap();
    second.rename("alice/in", "out").await;
    second.rename("alice", "carol").await;
    assert_eq!(first.mirror_and_verify(&second).await, 0);
    assert!(first.read("carol/.snapshots/monday/in/f").await == bytes(1000, 1));
    let kept_file = format!("{KEPT_ROOTS_DIRECTORY}/bob-{bob}/.snapshots/monday/g");
    assert!(first.read(&kept_file).await == bytes(2000, 2));

    // With versioning, a file of several pieces makes one version, and a rename a delete marker.
    let bucket = first.lock_bucket().await;
    second.put("out/f", bytes(250_000, 3)).await.unwrap();
    first.mirror_and_verify(&second).await;
    let directory = first.inode("out").await;
    second.rename("out", "moved").await;
    second.append("carol/g", bytes(5, 4)).await;
    first.mirror_and_verify(&second).await;
    assert_eq!(first.inode("moved").await, directory);

    let versions =
        ["carol/g 2005", "carol/g 2000", "moved/f 250000", "out/f 0", "out/f 250000", "out/f 1000"];
    assert_eq!(first.versions(bucket).await, versions);

    // A replaced file stays readable during its round, and a rollback leaves no version behind.
    second.put("carol/g", bytes(3_000_000, 5)).await.unwrap();
    assert!(first.interrupt(&second, LIMITS, |_, bytes| bytes > 200_000).await);
    assert_eq!(first.read("carol/g").await.len(), 2005);
    first.mirror().promote(Promotion::Forced).await.unwrap();
    assert_eq!(first.versions(bucket).await, versions);
    assert!(first.read(&kept_file).await == bytes(2000, 2));

    Box::pin(check_keep_and_resync(&mut first, &mut second, bucket)).await;
    Box::pin(check_download_keeps_checkpoint(&first, bucket)).await;
    Box::pin(check_split_links(&mut first, &mut second)).await;
    Box::pin(check_kept_name(&first, &second)).await;
}

/// Lets the promoted `target` diverge and follow again, and then resyncs a renamed root.
async fn check_keep_and_resync(target: &mut Site, source: &mut Site, bucket: InodeId) {
    target.put("moved/f", bytes(7, 6)).await.unwrap();
    let old_versions = target.versions(bucket).await;
    target.add(source, Some("diverged")).await.unwrap();
    source.put("carol/g", bytes(9, 7)).await.unwrap();
    target.mirror_and_verify(source).await;

    source.rename("carol", "dora").await;
    target.mirror().change(MirrorChange::Resync(target.role().await.source)).await.unwrap();
    target.mirror_and_verify(source).await;

    assert!(target.read("dora/.snapshots/monday/in/f").await == bytes(1000, 1));
    let versions = target.versions(bucket).await;
    assert!(old_versions.iter().all(|version| versions.contains(version)), "{versions:?}");
}

/// Checks that the keep-alive of an S3 download counts as a read of the checkpoint.
async fn check_download_keeps_checkpoint(target: &Site, bucket: InodeId) {
    let key = ObjectKey::new(bucket, "dora/g").unwrap();
    let request = OpenObject { key, version: None, parts: PartRange::default(), locates: false };
    let mut object = target.admin.objects().open(&request).await.unwrap();
    object.file = Some(target.admin.tree().stat(name(".snapshots/latest/dora/g")).await.unwrap());

    let is_read = |info: &SnapshotInfo| info.name == LATEST_SNAPSHOT && info.reads.is_some();
    assert!(!target.snapshots().await.iter().any(is_read));
    let recorded_read = async {
        while !target.snapshots().await.iter().any(is_read) {
            sleep(Duration::from_millis(200)).await;
        }
    };

    tokio::select! {
        biased;
        result = tokio::time::timeout(Duration::from_secs(60), recorded_read) => result.unwrap(),
        never = target.admin.objects().keep_checkpoint(&object) => never,
    }
}

/// Mirrors a hard link that `first` cannot have, in both directions.
async fn check_split_links(first: &mut Site, second: &mut Site) {
    let file = second.inode("dora/g").await;
    second.admin.tree().link(file, name("moved/link"), IfExists::Fail).await.unwrap();
    assert!(!*first.role().await.has_split_links);
    first.run(second, LIMITS, &RoundProgress::default()).await.unwrap();
    assert!(*first.role().await.has_split_links);
    assert_eq!(first.mirror_and_verify(second).await, 0);

    let progress = RoundProgress::default();
    let verification =
        first.mirror().verify(&second.user, ComparedBytes::Sample, &progress).await.unwrap();
    assert!(verification.split_names.contains(&"moved/link".into()), "{verification:?}");

    // The diff lists only one of the names.
    second.append("dora/g", bytes(5, 8)).await;
    second.mirror().change(MirrorChange::Demote).await.unwrap();
    first.mirror_and_verify(second).await;
    assert_eq!(first.read("moved/link").await.len(), 14);

    // The names are separate files at the new source, so a change of one must not reach the other.
    first.mirror().change(MirrorChange::Promote { is_forced: false }).await.unwrap();
    second.add(first, None).await.unwrap();
    let change = AttributeChange { mode: Some(0o600.into()), ..AttributeChange::default() };
    first.admin.tree().set_attributes(name("moved/link"), change, None).await.unwrap();
    second.mirror_and_verify(first).await;
}

#[tokio::test]
async fn status_and_promotion_report_hard_links_that_the_target_has_split() {
    let [source, target] = two_clusters();
    let mut source = Site::new(source).await;
    let mut target = Site::new(target).await;
    target.put("nested/own", Vec::new()).await.unwrap();
    target.admin.snapshots(Some(name("nested"))).create("monday").await.unwrap();
    target.add(&mut source, Some("own")).await.unwrap();

    let file = source.put("nested/a", bytes(10, 1)).await.unwrap().inode;
    let link = async |path| source.admin.tree().link(file, name(path), IfExists::Fail).await;
    let copy = async || target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap();
    let is_reported = || {
        let status = target.cluster.run(&["mirror", "status", ROOT]).succeeds().stdout;
        status.contains("separate files")
    };

    // The target keeps links that stay inside the directory with snapshots.
    link("nested/b").await.unwrap();
    copy().await;
    assert_eq!(target.inode("nested/a").await, target.inode("nested/b").await);
    assert!(!is_reported());

    link("c").await.unwrap();
    copy().await;
    assert!(is_reported());

    source.admin.tree().delete(name("c"), None).await.unwrap();
    target.mirror_and_verify(&source).await;
    assert!(!is_reported());

    link("d").await.unwrap();
    copy().await;
    let report = target.cluster.run(&["mirror", "promote", ROOT, "--force"]).succeeds().stderr;
    let (before, _) = report.split_once("is writable").unwrap();
    assert!(before.contains("separate files"), "{report}");
}

#[tokio::test]
async fn an_abandoned_first_round_frees_its_quota_before_the_next_one_copies() {
    let [source, target] = two_clusters();
    let mut source = Site::new(source).await;
    let mut target = Site::new(target).await;
    target.put("nested/own", Vec::new()).await.unwrap();
    target.admin.snapshots(Some(name("nested"))).create("monday").await.unwrap();
    target.add(&mut source, Some("own")).await.unwrap();
    target.cluster.run(&["quota", ROOT, "--files", "5"]).succeeds();

    // Each hard-linked file is built in the nested root's work directory, until the quota is full.
    let links: Vec<_> =
        (0..20).map(|number| [format!("nested/a{number}"), format!("nested/b{number}")]).collect();
    for [first, second] in &links {
        let file = source.put(first, Vec::new()).await.unwrap();
        let path = FilePath::in_directory(InodeId::ROOT, name(second));
        source.admin.tree().link(file.inode, path, IfExists::Fail).await.unwrap();
    }
    let error = target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap_err();
    assert!(error.to_string().contains("quota"), "{error}");

    source.put("nested/fits", Vec::new()).await.unwrap();
    for path in links.iter().flatten() {
        source.admin.tree().delete(name(path), None).await.unwrap();
    }

    // The second goal fills the quota with directories.
    for number in 0..20 {
        source
            .admin
            .tree()
            .make_directory(name(&format!("tree/{number}")), FileTime(7))
            .await
            .unwrap();
    }
    target.mirror().abandon_goal(&source.user).await.unwrap();
    target.run(&source, LIMITS, &RoundProgress::default()).await.unwrap_err();

    source.cluster.run(&["rm", "-r", &format!("{ROOT}/tree"), "--yes"]).succeeds();
    target.mirror().abandon_goal(&source.user).await.unwrap();
    target.mirror_and_verify(&source).await;
    assert_eq!(source.snapshots().await.len(), 1);
}

/// Checks that no checkpoint omits a file below the name `.mirror-kept`, which `source` uses.
async fn check_kept_name(source: &Site, target: &Site) {
    let own_file = format!("moved/{KEPT_ROOTS_DIRECTORY}/f");
    source.put(&own_file, bytes(3, 9)).await.unwrap();
    target.mirror_and_verify(source).await;
    assert_eq!(target.read(&own_file).await, bytes(3, 9));

    source.put(&format!("{KEPT_ROOTS_DIRECTORY}/d/f"), bytes(3, 9)).await.unwrap();
    let error = target.run(source, LIMITS, &RoundProgress::default()).await.unwrap_err();
    assert!(error.to_string().contains(KEPT_ROOTS_DIRECTORY), "{error}");
}

#[tokio::test]
async fn a_file_named_like_a_versioned_bucket_stops_the_round_until_it_is_renamed() {
    let [source, target] = two_clusters();
    let mut source = Site::new(source).await;
    let mut target = Site::new(target).await;
    let bucket = target.lock_bucket().await;
    target.put("own", bytes(10, 1)).await.unwrap();

    let bucket_name = FileName::new(ROOT).unwrap();
    source
        .admin
        .tree()
        .remove_directory(bucket_name.clone(), IfNotEmpty::Fail, None)
        .await
        .unwrap();
    source.cluster.put(ROOT, b"file");

    // Only a mirror of the whole tree can contain a bucket.
    source.admin.mirrors(None).allow(USER).await.unwrap();
    source.become_user(USER).await;
    let options = TargetOptions { keep: Some("own".to_owned()), ..Default::default() };
    let user = target.admin.mirrors(None).add(&source.admin.mirrors(None), &options).await.unwrap();
    target.become_user(&user).await;

    let mirror = target.user.mirrors(None);
    let progress = RoundProgress::default();
    let error = mirror.run_round(&source.user, LIMITS, &progress).await.unwrap_err();
    let MirrorFailure { message, advice } = dfs_client::failure::of_mirror(error);
    assert!(message.contains(&MirrorError::KeptBucket.to_string()), "{message}");
    assert!(advice.contains("rename"), "{advice}");
    assert_eq!(target.versions(bucket).await, ["own 10"]);

    source.admin.tree().move_name(bucket_name, FileName::new("renamed").unwrap()).await.unwrap();
    mirror.abandon_goal(&source.user).await.unwrap();
    mirror.run_round(&source.user, LIMITS, &progress).await.unwrap();
    assert_eq!(target.cluster.get("renamed"), b"file");
}
