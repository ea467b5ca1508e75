//! Reads and writes of one key through a gateway, the plain client and the mount.
//!
//! The history records each operation. The linearizability checker has no conditional write, so a
//! successful one is recorded as a read of the expected content plus a write. A separate check
//! ensures that two conditional writes never replace the same content.

use super::contents::{Body, NO_OBJECT, digests};
use super::{OBJECTS_ARE_LINEARIZABLE, ObjectUsers};
use crate::check::history::{CallId, Operation, Outcome};
use crate::check::oracle::ContentId;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{BYTES_ARE_CORRECT, CHUNK_BYTES};
use crate::workload::mount::{Access, Call, Reply, mount};
use crate::world::random::Random;
use dfs_client::{Client, ClientError, DownloadRequest, Replace, StageRequest, UploadRequest};
use dfs_core::model::Governance;
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    BucketInfo, BucketRefusal, CommitTarget, DeleteObject, EtagPattern, KeySelection, NewObject,
    ObjectCondition, ObjectKey, ObjectVersion, OpenObject, OpenedObject, StoredObject,
    UploadTarget,
};
use dfs_mount::Errno;

// The client numbers under which the history records each interface.
const GATEWAY: u64 = 1;
const CLIENT: u64 = 2;
const MOUNT: u64 = 3;

/// An S3 key, and the name of the corresponding file.
#[derive(Clone, Debug)]
pub struct Key {
    pub object: ObjectKey,
    pub name: FileName,
}

/// The latest version of a key.
pub struct LatestVersion {
    pub content: ContentId,
    /// Absent if the key has no object.
    pub object: Option<OpenedObject>,
}

impl Key {
    pub fn new(bucket: &BucketInfo, key: &str) -> Result<Key, AnyError> {
        Ok(Key {
            object: ObjectKey::new(bucket.directory, key)?,
            name: FileName::new(format!("{}/{key}", bucket.name))?,
        })
    }

    /// Returns a request that deletes this key, or one version of it.
    pub fn deletion(&self, version: Option<ObjectVersion>) -> DeleteObject {
        DeleteObject { key: self.object.clone(), version, condition: ObjectCondition::default() }
    }

    /// Returns a request that opens a version of this key, by default the latest.
    pub fn open_request(&self, version: Option<ObjectVersion>) -> OpenObject {
        OpenObject { key: self.object.clone(), version, parts: Default::default(), locates: true }
    }

    /// Returns the target of an unconditional write.
    pub fn new_object(&self, content: ContentId) -> NewObject {
        NewObject {
            key: self.object.clone(),
            condition: Default::default(),
            digests: Some(digests(content)),
            properties: Default::default(),
        }
    }

    /// Stores an object or a part, as a gateway does.
    pub async fn store(
        &self,
        client: &Client,
        body: &Body,
        target: CommitTarget,
    ) -> Result<StoredObject, ClientError> {
        let chunk_size = ChunkSize::try_from(CHUNK_BYTES).expect("the chunk size is valid");
        let request = StageRequest {
            chunk_size: Some(chunk_size),
            ..StageRequest::new(UploadTarget::Replace(self.object.path()))
        };
        Box::pin(client.objects().put(body.bytes.clone(), request, |_| async { Ok(target) })).await
    }
}

/// Selects all keys of a bucket.
pub fn all_keys(bucket: &BucketInfo) -> KeySelection {
    KeySelection {
        bucket: bucket.directory,
        prefix: Default::default(),
        delimiter: Default::default(),
        after: Default::default(),
        limit: 1000,
    }
}

impl ObjectUsers<'_> {
    /// Starts a key's history by recording that it has no object.
    pub(super) fn begin_history(&self, key: &Key) {
        let call = self.begin_write(GATEWAY, key, NO_OBJECT);
        self.history.respond(call, Outcome::Done);
    }

    /// Records that a write begins. Its outcome is unknown until there is a response.
    fn begin_write(&self, interface: u64, key: &Key, content: ContentId) -> CallId {
        self.history.invoke(interface, &key.name, Operation::Overwrite { content })
    }

    /// Runs a write through a gateway, and records it. Returns true if it succeeded.
    ///
    /// The future `write` returns the new version, if there is one.
    pub(super) async fn write(
        &self,
        operation: &'static str,
        key: &Key,
        content: ContentId,
        write: impl Future<Output = Result<Option<ObjectVersion>, ClientError>>,
    ) -> Result<bool, AnyError> {
        let call = self.begin_write(GATEWAY, key, content);
        let result = Box::pin(write).await;

        // Two refusals are legitimate: another user can replace the object that a condition names,
        // or delete a copy's source.
        let is_refused = result.as_ref().is_err_and(|error| {
            matches!(error, ClientError::NotFound { .. })
                || error.bucket_refusal() == Some(&BucketRefusal::ConditionFailed)
        });
        if is_refused && matches!(operation, "s3-put-if" | "s3-copy") {
            self.record_refusal(operation, key, call);
            return Ok(false);
        }

        let Some(version) = self.record_result(operation, &key.name, result)? else {
            return Ok(false);
        };
        self.history.respond(call, Outcome::Done);
        self.versions.borrow_mut().add(key, version, content);
        Ok(true)
    }

    /// Records a refused write.
    ///
    /// Under faults its outcome stays unknown, because an earlier try of the same request may still
    /// arrive.
    fn record_refusal(&self, operation: &'static str, key: &Key, call: CallId) {
        self.shared.tally.operation(operation, "refused");
        self.shared.trace.record(operation, format_args!("{}: refused", key.name));
        self.history.respond(
            call,
            if self.expects_faults.get() { Outcome::Unknown } else { Outcome::Failed },
        );
    }

    pub(super) async fn put(&self, client: &Client, key: &Key, random: &mut Random) -> Verdict {
        let body = self.contents.borrow_mut().draw(random);
        let target = CommitTarget::Object(key.new_object(body.id).into());
        let put = async { Ok(key.store(client, &body, target).await?.version) };
        self.write("s3-put", key, body.id, put).await.map(drop)
    }

    /// Reads a key, and writes it unless it has changed since.
    pub(super) async fn put_conditionally(
        &self,
        client: &Client,
        key: &Key,
        random: &mut Random,
    ) -> Verdict {
        let Some(latest) = self.get(client, key).await? else { return Ok(()) };
        self.compare_and_swap(client, key, &latest, random).await.map(drop)
    }

    /// Writes a key on the condition that it still matches `expected`. Returns true on success.
    async fn compare_and_swap(
        &self,
        client: &Client,
        key: &Key,
        expected: &LatestVersion,
        random: &mut Random,
    ) -> Result<bool, AnyError> {
        // Require the same ETag if the key had an object, and otherwise that it still has none.
        let etag =
            expected.object.as_ref().and_then(|object| Some(object.summary.digests.as_ref()?.etag));
        let condition = ObjectCondition {
            if_match: etag.map(|etag| EtagPattern::OneOf(vec![etag])),
            if_none_match: etag.is_none().then_some(EtagPattern::Any),
            ..ObjectCondition::default()
        };

        let body = self.contents.borrow_mut().draw(random);
        let start = self.history.moment();
        let target =
            CommitTarget::Object(NewObject { condition, ..key.new_object(body.id) }.into());
        let put = async { Ok(key.store(client, &body, target).await?.version) };
        if !self.write("s3-put-if", key, body.id, put).await? {
            return Ok(false);
        }

        // The success proves that the key had the expected content, so record a read too.
        self.history.observe(
            GATEWAY,
            &key.name,
            start,
            Operation::Read,
            Outcome::Found(expected.content),
        );

        // Only one conditional write may replace a content, unless a delete or a copy can bring
        // that content back.
        let mut contents = self.contents.borrow_mut();
        let can_reappear =
            expected.content == NO_OBJECT || contents.copied.contains(&expected.content);
        let is_first_swap = contents.swapped.insert((key.name.clone(), expected.content));
        if !is_first_swap && !can_reappear {
            let detail = format!(
                "two conditional writes have replaced content {} of {}",
                expected.content, key.name
            );
            return Err(Failure::correctness(OBJECTS_ARE_LINEARIZABLE, detail).into());
        }
        Ok(true)
    }

    /// Races all gateways to write each key under the same condition.
    ///
    /// Returns the number of keys that had exactly one winner, and the total number of keys.
    pub async fn race(&self, random: &mut Random) -> Result<(usize, usize), AnyError> {
        let keys = self.keys()?;
        let mut keys_with_one_winner = 0;

        for key in &keys {
            let latest = &self.get(&self.client(), key).await?.ok_or("a key cannot be read")?;
            let writes = self.gateways.iter().map(|gateway| {
                let client = gateway.signed_by(&self.signer);
                let mut random = random.fork();
                async move { self.compare_and_swap(&client, key, latest, &mut random).await }
            });
            let winners = futures_util::future::try_join_all(writes)
                .await?
                .into_iter()
                .filter(|has_won| *has_won);
            keys_with_one_winner += usize::from(winners.count() == 1);
        }

        Ok((keys_with_one_winner, keys.len()))
    }

    /// Reads the object at `from` and copies it to `to`. Does nothing if there is none to read.
    pub(super) async fn copy(&self, client: &Client, from: &Key, to: &Key) -> Verdict {
        let Some(LatestVersion { content, object: Some(source) }) = self.get(client, from).await?
        else {
            return Ok(());
        };
        // Note that this content can now appear at a key a second time.
        self.contents.borrow_mut().copied.insert(content);

        let target =
            CommitTarget::Object(NewObject { digests: None, ..to.new_object(content) }.into());
        let copy = async { Ok(client.objects().copy(&source, None, target).await?.version) };
        self.write("s3-copy", to, content, copy).await.map(drop)
    }

    /// Deletes a key through a gateway. The history records this as a write of `NO_OBJECT`.
    pub(super) async fn delete(&self, client: &Client, key: &Key) -> Verdict {
        let delete = async {
            let mut results =
                client.objects().delete(&[key.deletion(None)], Governance::Enforce).await?;
            results.remove(0).map_err(|refusal| ClientError::Refused(refusal.into()))
        };
        self.write("s3-delete", key, NO_OBJECT, delete).await.map(drop)
    }

    /// Reads the latest version of a key. Returns `None` if that fails.
    pub(super) async fn get(
        &self,
        client: &Client,
        key: &Key,
    ) -> Result<Option<LatestVersion>, AnyError> {
        let call = self.history.invoke(GATEWAY, &key.name, Operation::Read);
        let latest = match client.objects().open(&key.open_request(None)).await {
            Err(ClientError::NotFound { .. }) => {
                Some(LatestVersion { content: NO_OBJECT, object: None })
            }
            result => match self.record_result("s3-open", &key.name, result)? {
                Some(object) => match self.read(client, key, &object).await? {
                    // The latest version is a delete marker.
                    Some(NO_OBJECT) => Some(LatestVersion { content: NO_OBJECT, object: None }),
                    Some(content) => Some(LatestVersion { content, object: Some(object) }),
                    None => None,
                },
                None => None,
            },
        };

        self.history.respond(
            call,
            latest.as_ref().map_or(Outcome::Unknown, |latest| Outcome::Found(latest.content)),
        );
        Ok(latest)
    }

    /// Reads a version's bytes and returns their content id, or `None` if the read fails.
    pub(super) async fn read(
        &self,
        client: &Client,
        key: &Key,
        object: &OpenedObject,
    ) -> Result<Option<ContentId>, AnyError> {
        let reader = client.objects().read(
            object,
            (0..object.summary.size).into(),
            &DownloadRequest::default(),
        );
        // A delete marker has no reader.
        let Some(reader) = reader else { return Ok(Some(NO_OBJECT)) };

        let bytes = self.record_result("s3-get", &key.name, Box::pin(reader.read_all()).await)?;
        let etag = object.summary.digests.as_ref().map(|digests| digests.etag);
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);

        let Some(bytes) = bytes else { return Ok(None) };
        Ok(Some(self.contents.borrow().identify(&key.name, &bytes, etag)?))
    }

    /// Writes a key with the plain client.
    pub(super) async fn upload(&self, key: &Key, random: &mut Random) -> Verdict {
        let body = self.contents.borrow_mut().draw(random);
        let call = self.begin_write(CLIENT, key, body.id);

        let request = UploadRequest {
            replace: Replace::Any,
            ..UploadRequest::new(key.name.clone(), FileTime(0))
        };
        // After a failure the write gets no response in the history, so its outcome stays unknown.
        if self
            .record_result(
                "s3-upload",
                &key.name,
                self.admin.client().upload(body.bytes, request).await,
            )?
            .is_some()
        {
            self.history.respond(call, Outcome::Done);
        }
        Ok(())
    }

    /// Reads a key with the plain client.
    pub(super) async fn download(&self, key: &Key) -> Verdict {
        let client = self.admin.client();
        let call = self.history.invoke(CLIENT, &key.name, Operation::Read);

        let read = async {
            match client.tree().stat(key.name.clone()).await {
                Err(ClientError::NotFound { .. }) => Ok(None),
                file => {
                    client.download(&file?, &DownloadRequest::default())?.read_all().await.map(Some)
                }
            }
        };

        let Some(bytes) = self.record_result("s3-download", &key.name, read.await)? else {
            return Ok(());
        };
        self.end_read(call, key, bytes.as_deref())
    }

    /// Records a read's result in the history. `bytes` is `None` if the key had no object.
    fn end_read(&self, call: CallId, key: &Key, bytes: Option<&[u8]>) -> Verdict {
        let content = match bytes {
            Some(bytes) => self.contents.borrow().identify(&key.name, bytes, None)?,
            None => NO_OBJECT,
        };
        self.history.respond(call, Outcome::Found(content));
        Ok(())
    }

    /// Deletes a key with the plain client.
    pub(super) async fn unlink(&self, key: &Key) -> Verdict {
        let call = self.begin_write(CLIENT, key, NO_OBJECT);
        let result = self.admin.client().tree().delete(key.name.clone(), None).await;

        if matches!(result, Err(ClientError::NotFound { .. })) {
            self.record_refusal("s3-unlink", key, call);
        } else if self.record_result("s3-unlink", &key.name, result)?.is_some() {
            self.history.respond(call, Outcome::Done);
        }
        Ok(())
    }

    /// Writes or reads a key of the versioned bucket through the mount.
    pub(super) async fn use_mount(&self, key: &Key, random: &mut Random) -> Verdict {
        let mut mount_slot = self.mount.lock().await;

        // Take the mount out, and put it back only on success. After a failure it would keep
        // showing its dirty data, and could write that data back at any time.
        let kernel = match mount_slot.take() {
            Some(kernel) => Some(kernel),
            None => self.record_result(
                "s3-mount",
                &key.name,
                mount(self.admin, &self.versioned.name.directory()).await,
            )?,
        };
        let Some(mut kernel) = kernel else { return Ok(()) };
        let path = key.object.name.to_string();

        if random.chance(500_000) {
            let body = self.contents.borrow_mut().draw(random);
            let call = self.begin_write(MOUNT, key, body.id);
            // Skip the `close` after a failed write, because it would store an empty version.
            let write = async {
                kernel.execute(&Call::Open(0, path, Access::REWRITE)).await?;
                kernel.execute(&Call::Write(0, 0, body.bytes)).await?;
                kernel.execute(&Call::Close(0)).await
            };
            let Some(_) = self.record_result("s3-mount-write", &key.name, write.await)? else {
                return Ok(());
            };
            self.history.respond(call, Outcome::Done);
        } else {
            let call = self.history.invoke(MOUNT, &key.name, Operation::Read);
            let read = match kernel.execute(&Call::ReadFile(path)).await {
                Ok(Reply::Bytes(bytes)) => Ok(Some(bytes)),
                Ok(_) | Err(Errno::NOENT) => Ok(None),
                Err(error) => Err(error),
            };
            let Some(bytes) = self.record_result("s3-mount-read", &key.name, read)? else {
                return Ok(());
            };
            self.end_read(call, key, bytes.as_deref())?;
        }

        *mount_slot = Some(kernel);
        Ok(())
    }
}
