//! Steps that create, damage and check each kind of reference to a blob.
//!
//! A reference is a file, an older version, a part, or any other item that keeps a blob from being
//! freed. The oracle does not track the files of these steps.

use super::{Nodes, Stage, eventually, require};
use crate::check::references;
use crate::check::verdict::AnyError;
use crate::cluster::inspect::{InspectionDepth, NewestState};
use crate::workload::checked_user::CHUNK_BYTES;
use crate::workload::content::Content;
use bytes::Bytes;
use dfs_client::{ChunkSize, FileInfo, FileName, StageRequest, Verification};
use dfs_core::model::NameMatch;
use dfs_core::types::id::{BlobNumber, ChunkIndex, InodeId, NodeId, NodeName};
use dfs_core::wire::metadata::{
    BucketChange, ChangeObject, CommitTarget, CreateBucket, CreateMultipart, Multipart, NewObject,
    NewPart, ObjectChange, ObjectKey, ObjectVersion, OpenObject, ReferenceFate, ReferenceKind,
    ReferenceRole, UploadTarget, Versioning,
};
use std::collections::BTreeSet;
use tokio::time::Instant;

/// The size of each reference's blob: three chunks.
const BYTES: u64 = 3 * CHUNK_BYTES as u64;

/// A bucket that a scenario created.
#[derive(Clone, Copy, Debug)]
pub struct TestBucket {
    pub(super) directory: InodeId,
    name: &'static str,
}

/// A reference to a blob that a scenario created.
#[derive(Clone, Debug)]
pub struct MadeReference {
    /// The name under which `verify` and `fsck` must report the reference.
    pub text: String,
    pub role: ReferenceRole,
    /// The only blob that the reference uses.
    pub blob: BlobNumber,
    key: ObjectKey,
}

/// Generates an object's content from a seed.
fn body(seed: u64) -> Bytes {
    let mut bytes = vec![0; BYTES as usize];
    Content::new(seed, BYTES).fill(0, &mut bytes);
    bytes.into()
}

/// Returns a request that stages an upload to `key` in small chunks.
fn staging(key: &ObjectKey) -> Result<StageRequest<'static>, AnyError> {
    let chunk_size = ChunkSize::try_from(CHUNK_BYTES)?;
    Ok(StageRequest {
        chunk_size: Some(chunk_size),
        ..StageRequest::new(UploadTarget::Replace(key.path()))
    })
}

/// Returns the holders of each chunk of a blob, according to the metadata.
fn holders(state: &NewestState, blob: BlobNumber) -> Vec<Vec<NodeId>> {
    let chunks = (0..).map_while(|index| state.chunk(blob, ChunkIndex(index)));
    chunks.map(|chunk| chunk.holders.clone()).collect()
}

/// Whether a bucket has versioning and object lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BucketKind {
    Versioned,
    Plain,
}

/// Creates a bucket with this replication. `BucketKind::Versioned` enables versioning and
/// object lock.
pub async fn add_bucket(
    stage: &Stage<'_>,
    name: &'static str,
    kind: BucketKind,
    copies: u8,
) -> TestBucket {
    let add = async {
        let client = stage.observer();
        // Each bucket gets its own owner, who may have one bucket.
        let owner = format!("owner-of-{name}");
        client.users().add(&owner, None).await?;
        client.buckets().set_limit(&owner, 1).await?;

        let owner = Some(owner);
        let acl = Default::default();
        let request = CreateBucket {
            name: name.parse()?,
            owner,
            adopts: false,
            has_locking: kind == BucketKind::Versioned,
            acl,
        };
        let bucket = client.buckets().create(&request).await?.directory;

        if kind == BucketKind::Versioned {
            client.buckets().change(bucket, BucketChange::Versioning(Versioning::Enabled)).await?;
        }
        client.tree().set_replication(FileName::new(name)?, Some(copies)).await?;
        Ok(TestBucket { directory: bucket, name })
    };

    stage.step(format_args!("add the bucket {name}"), add).await
}

/// Creates a blob that only one reference of this kind keeps alive, under `key` in a bucket.
///
/// An older version needs a bucket with versioning. The trash, held files (deleted but still
/// open) and displaced bytes (overwritten in place) need a bucket without versioning. A
/// snapshot needs a bucket of its own.
pub async fn make_reference(
    stage: &Stage<'_>,
    kind: ReferenceKind,
    bucket: TestBucket,
    key: &str,
) -> MadeReference {
    let make = async {
        let TestBucket { directory, name } = bucket;
        let client = stage.observer();
        let path = FileName::new(format!("{name}/{key}"))?;
        let key = ObjectKey::new(directory, key)?;
        let mut text = path.to_string();

        let (role, blob) = match kind {
            ReferenceKind::File => (ReferenceRole::File, put_object(stage, &key).await?.1.blob),
            ReferenceKind::OlderVersion => {
                let (version, file) = put_object(stage, &key).await?;
                put_object(stage, &key).await?;
                (ReferenceRole::OlderVersion(version), file.blob)
            }
            ReferenceKind::Part => {
                let create = CreateMultipart {
                    key: key.clone(),
                    properties: Default::default(),
                    checksum: None,
                };
                let upload = Multipart {
                    key: key.clone(),
                    id: client.objects().create_multipart(&create).await?,
                };
                let role = ReferenceRole::Part(upload.id, 1);
                store(
                    stage,
                    &key,
                    CommitTarget::Part(NewPart { upload, number: 1, digests: None }.into()),
                )
                .await?;
                (role, Some(newest_blob(stage)?))
            }
            ReferenceKind::Held => {
                let (_, file) = put_object(stage, &key).await?;
                let session = client.sessions().open("scenario").await?;
                // A claim without locks keeps the file alive after it is unlinked.
                session.claim(file.inode, Some(Vec::new())).await?;

                // Purge the file, so that only the session refers to its blob.
                client.tree().delete(path.clone(), None).await?;
                client.tree().trash().purge(&path, NameMatch::Whole).await?;
                (ReferenceRole::Held(session.id()), file.blob)
            }
            ReferenceKind::Trash => {
                put_object(stage, &key).await?;
                (ReferenceRole::Trash, client.tree().delete(path.clone(), None).await?.blob)
            }
            ReferenceKind::Displaced => {
                let (_, file) = put_object(stage, &key).await?;
                client.overwrite(&file, 0, std::io::Cursor::new(body(0))).await?;
                (ReferenceRole::Displaced, file.blob)
            }
            ReferenceKind::Snapshot => {
                let (_, file) = put_object(stage, &key).await?;
                client
                    .snapshots(Some(FileName::new(name)?))
                    .create("s")
                    .await
                    .map_err(|error| error.to_string())?;

                // Purge the file, so that only the snapshot refers to its blob.
                client.tree().delete(path.clone(), None).await?;
                client.tree().trash().purge(&path, NameMatch::Whole).await?;
                text = format!("{name}/.snapshots/s/{}", key.name);
                (ReferenceRole::Snapshot, file.blob)
            }
            ReferenceKind::Upload => {
                client.stage(body(0), staging(&key)?).await?;
                (ReferenceRole::Upload, Some(newest_blob(stage)?))
            }
        };

        text += &role.suffix();
        Ok(MadeReference { text, role, blob: blob.ok_or("the file is not one blob")?, key })
    };

    stage.step(format_args!("make a reference of the kind {kind:?}"), Box::pin(make)).await
}

/// Uploads the standard content and commits it to `target`. Returns the new version, if any.
async fn store(
    stage: &Stage<'_>,
    key: &ObjectKey,
    target: CommitTarget,
) -> Result<Option<ObjectVersion>, AnyError> {
    // `put` asks this closure for the commit's target once the bytes are uploaded.
    let finish = |_| async { Ok::<_, dfs_client::ClientError>(target) };
    Ok(Box::pin(stage.observer().objects().put(body(1), staging(key)?, finish)).await?.version)
}

/// Stores an object with the standard content, and returns its version and its file.
async fn put_object(
    stage: &Stage<'_>,
    key: &ObjectKey,
) -> Result<(ObjectVersion, FileInfo), AnyError> {
    let object = NewObject {
        key: key.clone(),
        condition: Default::default(),
        digests: None,
        properties: Default::default(),
    };
    let version = store(stage, key, CommitTarget::Object(object.into())).await?;

    let file = stage.observer().tree().stat(dfs_client::FileTarget::Path(key.path())).await?;
    Ok((version.unwrap_or(ObjectVersion::Null), file))
}

/// Runs `query` on the newest metadata on the disks. Fails if it returns `None`.
fn in_state<T>(
    stage: &Stage<'_>,
    query: impl FnOnce(&NewestState) -> Option<T>,
) -> Result<T, AnyError> {
    let mut cluster = stage.cluster();
    // Checking the invariants reads the disks, and so refreshes the newest state.
    cluster.check_invariants(&stage.user.shared.oracle, InspectionDepth::Changes)?;
    Ok(cluster.newest_state().and_then(query).ok_or("the metadata lacks it")?)
}

/// Returns the highest blob number in the metadata.
fn newest_blob(stage: &Stage<'_>) -> Result<BlobNumber, AnyError> {
    in_state(stage, |state| state.tables.blobs.keys().next_back().copied())
}

/// Puts a legal hold on an older version.
pub async fn lock_version(stage: &Stage<'_>, reference: &MadeReference) {
    let lock = async {
        let ReferenceRole::OlderVersion(version) = reference.role else {
            return Err("it is not an older version".into());
        };
        let request = ChangeObject {
            key: reference.key.clone(),
            version: Some(version),
            change: ObjectChange::LegalHold(true),
        };
        Ok(stage.observer().objects().change(&request).await?)
    };

    stage.step(format_args!("lock {}", reference.text), lock).await;
}

/// Requires that an older version can be read and has its original content.
pub async fn read_version(stage: &Stage<'_>, reference: &MadeReference) {
    let read = async {
        let ReferenceRole::OlderVersion(version) = reference.role else {
            return Err("it is not an older version".into());
        };
        let request = OpenObject {
            key: reference.key.clone(),
            version: Some(version),
            parts: Default::default(),
            locates: false,
        };

        let file = stage.observer().objects().open(&request).await?.file.ok_or("it has no file")?;
        require_original_content(stage, &file).await
    };

    stage.step(format_args!("read {}", reference.text), read).await;
}

/// Requires that a file in a snapshot can be read and has its original content.
pub async fn read_in_snapshot(stage: &Stage<'_>, reference: &MadeReference) {
    let read = async {
        require_original_content(
            stage,
            &stage.observer().tree().stat(FileName::new(reference.text.as_str())?).await?,
        )
        .await
    };

    stage.step(format_args!("read {}", reference.text), read).await;
}

/// Deletes all snapshots, and waits until their rows are gone from the metadata.
pub async fn delete_snapshots(stage: &Stage<'_>) {
    let delete = async {
        crate::workload::snapshots::delete_each(stage.observer()).await?;
        eventually(async || {
            // `past_rows` holds the old metadata rows that only snapshots need.
            in_state(stage, |state| state.tables.past_rows.is_empty().then_some(())).ok()
        })
        .await
    };

    stage.step("delete all snapshots", delete).await;
}

/// Downloads a file, and requires that it has the content that [`store`] uploads.
async fn require_original_content(stage: &Stage<'_>, file: &FileInfo) -> Result<(), AnyError> {
    let mut reader = stage.observer().download(file, &Default::default())?;
    let mut bytes = Vec::new();
    while let Some(piece) = reader.next().await? {
        bytes.extend_from_slice(&piece);
    }

    require(bytes == body(1), || "its content differs".to_owned())
}

/// Waits until the metadata lists exactly `copies` replicas of all three chunks of a
/// reference's blob.
///
/// Replicas on the storage node `without` do not count.
pub async fn expect_blob_replicas(
    stage: &Stage<'_>,
    reference: &MadeReference,
    copies: usize,
    without: Option<u64>,
) {
    let has_expected_count =
        |nodes: &Vec<NodeId>| nodes.iter().filter(|node| Some(node.0) != without).count() == copies;
    let has_copies = async || {
        let chunks = in_state(stage, |state| Some(holders(state, reference.blob))).ok()?;
        (chunks.len() == 3 && chunks.iter().all(has_expected_count)).then_some(())
    };

    stage
        .step(format_args!("{} has {copies} copies", reference.text), eventually(has_copies))
        .await;
}

/// Requires that the blob of a file has this replication factor.
pub async fn expect_redundancy(stage: &Stage<'_>, name: &str, copies: u8) {
    let check = async {
        let blob = stage.blob_of(name).await?;
        let replication = in_state(stage, |state| Some(state.tables.blobs.get(&blob)?.copies()))?;
        require(replication == copies, || format!("it asks for {replication}"))
    };

    stage.step(format_args!("the blob of {name} asks for {copies} copies"), check).await;
}

/// Takes a snapshot of a directory.
pub async fn take_snapshot(stage: &Stage<'_>, directory: &str, name: &str) {
    let take = async {
        let snapshots = stage.observer().snapshots(Some(FileName::new(directory)?));
        Ok(snapshots.create(name).await.map_err(|error| error.to_string())?)
    };

    stage.step(format_args!("take the snapshot {name} of {directory}"), take).await;
}

/// Returns the first node that stores the first chunk of a reference's blob.
pub async fn holder_of(stage: &Stage<'_>, reference: &MadeReference) -> Nodes {
    let find =
        async { in_state(stage, |state| holders(state, reference.blob).first()?.first().copied()) };
    Nodes::Storage(stage.step(format_args!("find a copy of {}", reference.text), find).await.0)
}

/// Damages every replica of the second chunk of a reference's blob.
pub async fn damage_reference(stage: &Stage<'_>, reference: &MadeReference) {
    let damage = async {
        for node in in_state(stage, |state| holders(state, reference.blob).get(1).cloned())? {
            stage.cluster().flip_bit(NodeName::storage(node), reference.blob, ChunkIndex(1))?;
        }
        Ok(())
    };

    stage.step(format_args!("damage all copies of {}", reference.text), damage).await;
}

/// Requires that `verify --all` finds lost chunks in exactly these references.
pub async fn expect_verify_to_name(stage: &Stage<'_>, lost: &[MadeReference]) {
    let check = async {
        let results = Verification::default();
        stage.observer().verify_all("", &results).await?;

        let affected =
            results.report().affected.into_iter().filter(|file| file.problems.lost_chunks > 0);
        require_same(
            affected.map(|file| format!("{}{}", file.name, file.role.suffix())).collect(),
            lost,
        )
    };

    stage.step(format_args!("verify names {} references", lost.len()), check).await;
}

/// Waits until `fsck` lists exactly these references as lost, not counting abandoned ones.
pub async fn expect_fsck_to_name(stage: &Stage<'_>, lost: &[MadeReference]) {
    let are_named = async || {
        let reported_losses =
            stage.observer().admin().lost_references(usize::MAX, |_| true).await.ok()?;
        require_same(reported_losses.iter().map(|lost| lost.reference.to_string()).collect(), lost)
            .ok()
    };

    stage.step(format_args!("fsck names {} references", lost.len()), eventually(are_named)).await;
}

/// Requires that a drain is unfinished, and that its progress report names this reference.
pub async fn expect_drain_to_wait(stage: &Stage<'_>, node: Nodes, reference: &MadeReference) {
    let check = async {
        let progress = stage
            .observer()
            .admin()
            .drain_progress(stage.find(node).await?[0].id, Instant::now())
            .await?;
        let is_named = progress.files.iter().any(|file| file.to_string() == reference.text);
        require(is_named && progress.left.under_replicated > 0, || format!("{progress:?}"))
    };

    stage.step(format_args!("the drain waits for {}", reference.text), check).await;
}

/// Tells the cluster to abandon a reference whose data is lost, and requires the outcome
/// `fate`.
pub async fn abandon(stage: &Stage<'_>, reference: &MadeReference, fate: ReferenceFate) {
    let abandon = async {
        let admin = stage.observer().admin();
        // Find the reference by its name among the losses that `fsck` lists.
        let matches =
            admin.lost_references(1, |candidate| candidate.to_string() == reference.text).await?;
        let result = admin.abandon(matches.first().ok_or("fsck does not list it")?).await?;
        require(result == Some(fate), || format!("the result is {result:?}"))
    };

    stage.step(format_args!("abandon {}", reference.text), abandon).await;
}

/// Changes a bucket's replication, and checks that its older versions and parts follow, and
/// pass `verify`.
pub async fn replicate_bucket(stage: &Stage<'_>, name: &str, copies: u8) {
    let check = async {
        references::check_replication(&mut stage.cluster(), stage.users[1], name, copies).await?;
        references::check_verify(&mut stage.cluster(), stage.users[1], name).await
    };

    stage.step(format_args!("the bucket {name} gets {copies} copies"), check).await;
}

/// Requires that a tool reported the names of exactly these references.
fn require_same(
    reported_names: BTreeSet<String>,
    references: &[MadeReference],
) -> Result<(), AnyError> {
    let expected_names: BTreeSet<String> =
        references.iter().map(|reference| reference.text.clone()).collect();
    require(reported_names == expected_names, || format!("it names {reported_names:?}"))
}
