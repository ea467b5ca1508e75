//! Reads and writes of one key, through a gateway, the plain client and the mount. The history records each of them.
//!
//! The checker has no conditional write. So one that succeeds counts as a read of what it expected, and as a write. That two of
//! them never replace the same content is checked separately.

use super::contents::{Body, NO_OBJECT, digests};
use super::{OBJECTS_ARE_LINEARIZABLE, ObjectUsers};
use crate::check::history::{CallId, Operation, Outcome};
use crate::check::oracle::ContentId;
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::{BYTES_ARE_CORRECT, CHUNK_BYTES};
use crate::workload::mount::{Access, Call, Reply, mount};
use crate::world::random::Random;
use dfs_client::{Client, ClientError, DownloadRequest, Replace, StageRequest, UploadRequest};
use dfs_core::name::FileName;
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{
    BucketInfo, BucketRefusal, CommitTarget, DeleteObject, EtagPattern, KeySelection, NewObject, ObjectCondition,
    ObjectKey, ObjectVersion, OpenObject, OpenedObject, StoredObject, UploadTarget,
};
use dfs_mount::Errno;

/// The numbers of the interfaces in the history.
const GATEWAY: u64 = 1;
const CLIENT: u64 = 2;
const MOUNT: u64 = 3;

/// A key with the name of its file.
#[derive(Clone, Debug)]
pub struct Key {
    pub object: ObjectKey,
    pub name: FileName,
}

/// The latest version of a key.
pub struct Found {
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

    pub fn deletion(&self, version: Option<ObjectVersion>) -> DeleteObject {
        DeleteObject { key: self.object.clone(), version, condition: ObjectCondition::default() }
    }

    pub fn opening(&self, version: Option<ObjectVersion>) -> OpenObject {
        OpenObject { key: self.object.clone(), version, parts: Default::default(), locates: true }
    }

    /// Returns the target of an unconditional write.
    pub fn new_object(&self, content: ContentId) -> NewObject {
        let (condition, properties) = Default::default();
        NewObject { key: self.object.clone(), condition, digests: Some(digests(content)), properties }
    }

    /// Stores an object or a part, as a gateway does.
    pub async fn store(&self, client: &Client, body: &Body, target: CommitTarget) -> Result<StoredObject, ClientError> {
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
    let (prefix, delimiter, after) = Default::default();
    KeySelection { bucket: bucket.directory, prefix, delimiter, after, limit: 1000 }
}

impl ObjectUsers<'_> {
    /// Records that a key has no object.
    pub(super) fn begin_history(&self, key: &Key) {
        let call = self.begin_write(GATEWAY, key, NO_OBJECT);
        self.history.respond(call, Outcome::Done);
    }

    /// Records that a write begins. Its outcome is unknown until there is a response.
    fn begin_write(&self, interface: u64, key: &Key, content: ContentId) -> CallId {
        self.history.invoke(interface, &key.name, Operation::Overwrite { content })
    }

    /// Runs a write through a gateway, which returns its version. Returns true if it has succeeded.
    pub(super) async fn write(
        &self,
        (what, key): (&'static str, &Key),
        content: ContentId,
        write: impl Future<Output = Result<Option<ObjectVersion>, ClientError>>,
    ) -> Result<bool, AnyError> {
        let call = self.begin_write(GATEWAY, key, content);
        let result = Box::pin(write).await;
        // Another user can replace the object that a condition names, and delete the source of a copy.
        let is_refused = result.as_ref().is_err_and(|error| {
            matches!(error, ClientError::NotFound { .. })
                || error.bucket_refusal() == Some(&BucketRefusal::ConditionFailed)
        });
        if is_refused && matches!(what, "s3-put-if" | "s3-copy") {
            self.refuse(what, key, call);
            return Ok(false);
        }
        let Some(version) = self.settle(what, &key.name, result)? else { return Ok(false) };
        self.history.respond(call, Outcome::Done);
        self.versions.borrow_mut().add(key, version, content);
        Ok(true)
    }

    /// Records a refusal. Under faults, an earlier try of the same request may still arrive.
    fn refuse(&self, what: &'static str, key: &Key, call: CallId) {
        self.shared.tally.operation(what, "refused");
        self.shared.trace.record(what, format_args!("{}: refused", key.name));
        self.history.respond(call, if self.expects_faults.get() { Outcome::Unknown } else { Outcome::Failed });
    }

    pub(super) async fn put(&self, client: &Client, key: &Key, random: &mut Random) -> Verdict {
        let body = self.contents.borrow_mut().draw(random);
        let target = CommitTarget::Object(key.new_object(body.id).into());
        let put = async { Ok(key.store(client, &body, target).await?.version) };
        self.write(("s3-put", key), body.id, put).await.map(drop)
    }

    /// Reads a key, and writes it unless it has changed since.
    pub(super) async fn put_conditionally(&self, client: &Client, key: &Key, random: &mut Random) -> Verdict {
        let Some(found) = self.get(client, key).await? else { return Ok(()) };
        self.swap(client, key, &found, random).await.map(drop)
    }

    /// Writes a key if it is as it was found. Returns true if that has succeeded.
    async fn swap(&self, client: &Client, key: &Key, found: &Found, random: &mut Random) -> Result<bool, AnyError> {
        let etag = found.object.as_ref().and_then(|object| Some(object.summary.digests.as_ref()?.etag));
        let condition = ObjectCondition {
            if_match: etag.map(|etag| EtagPattern::OneOf(vec![etag])),
            if_none_match: etag.is_none().then_some(EtagPattern::Any),
            ..ObjectCondition::default()
        };
        let (body, since) = (self.contents.borrow_mut().draw(random), self.history.moment());
        let target = CommitTarget::Object(NewObject { condition, ..key.new_object(body.id) }.into());
        let put = async { Ok(key.store(client, &body, target).await?.version) };
        if !self.write(("s3-put-if", key), body.id, put).await? {
            return Ok(false);
        }
        self.history.observe(GATEWAY, &key.name, since, Operation::Read, Outcome::Found(found.content));
        let mut contents = self.contents.borrow_mut();
        let can_return = found.content == NO_OBJECT || contents.copied.contains(&found.content);
        if !contents.swapped.insert((key.name.clone(), found.content)) && !can_return {
            let detail = format!("two conditional writes have replaced content {} of {}", found.content, key.name);
            return Err(Failure::correctness(OBJECTS_ARE_LINEARIZABLE, detail).into());
        }
        Ok(true)
    }

    /// Lets all gateways write each key at once, with the same condition. Returns for how many keys exactly one has succeeded,
    /// and the number of keys.
    pub async fn race(&self, random: &mut Random) -> Result<(usize, usize), AnyError> {
        let (keys, mut decided) = (self.keys()?, 0);
        for key in &keys {
            let found = &self.get(&self.client(), key).await?.ok_or("a key cannot be read")?;
            let writes = self.gateways.iter().map(|gateway| {
                let (client, mut random) = (gateway.signed_by(&self.signer), random.fork());
                async move { self.swap(&client, key, found, &mut random).await }
            });
            let winners = futures_util::future::try_join_all(writes).await?.into_iter().filter(|has_won| *has_won);
            decided += usize::from(winners.count() == 1);
        }
        Ok((decided, keys.len()))
    }

    pub(super) async fn copy(&self, client: &Client, from: &Key, to: &Key) -> Verdict {
        let Some(Found { content, object: Some(source) }) = self.get(client, from).await? else { return Ok(()) };
        self.contents.borrow_mut().copied.insert(content);
        let target = CommitTarget::Object(NewObject { digests: None, ..to.new_object(content) }.into());
        let copy = async { Ok(client.objects().copy(&source, None, target).await?.version) };
        self.write(("s3-copy", to), content, copy).await.map(drop)
    }

    pub(super) async fn delete(&self, client: &Client, key: &Key) -> Verdict {
        let delete = async {
            let mut results = client.objects().delete(&[key.deletion(None)], false).await?;
            results.remove(0).map_err(|refusal| ClientError::Refused(refusal.into()))
        };
        self.write(("s3-delete", key), NO_OBJECT, delete).await.map(drop)
    }

    /// Reads the latest version of a key. Returns `None` if that fails.
    pub(super) async fn get(&self, client: &Client, key: &Key) -> Result<Option<Found>, AnyError> {
        let call = self.history.invoke(GATEWAY, &key.name, Operation::Read);
        let found = match client.objects().open(&key.opening(None)).await {
            Err(ClientError::NotFound { .. }) => Some(Found { content: NO_OBJECT, object: None }),
            opened => match self.settle("s3-open", &key.name, opened)? {
                Some(object) => self
                    .read(client, key, &object)
                    .await?
                    .map(|content| Found { content, object: Some(object).filter(|_| content != NO_OBJECT) }),
                None => None,
            },
        };
        self.history.respond(call, found.as_ref().map_or(Outcome::Unknown, |found| Outcome::Found(found.content)));
        Ok(found)
    }

    /// Reads the bytes of a version. Returns `None` if that fails.
    pub(super) async fn read(
        &self,
        client: &Client,
        key: &Key,
        object: &OpenedObject,
    ) -> Result<Option<ContentId>, AnyError> {
        let reader = client.objects().read(object, (0..object.summary.size).into(), &DownloadRequest::default());
        let Some(reader) = reader else { return Ok(Some(NO_OBJECT)) };
        let bytes = self.settle("s3-get", &key.name, Box::pin(reader.read_all()).await)?;
        let etag = object.summary.digests.as_ref().map(|digests| digests.etag);
        self.shared.tally.checked(BYTES_ARE_CORRECT, 1);
        Ok(bytes.map(|bytes| self.contents.borrow().identify(&key.name, &bytes, etag)).transpose()?)
    }

    /// Writes a key with the plain client.
    pub(super) async fn upload(&self, key: &Key, random: &mut Random) -> Verdict {
        let body = self.contents.borrow_mut().draw(random);
        let call = self.begin_write(CLIENT, key, body.id);
        let request = UploadRequest { replace: Replace::Any, ..UploadRequest::new(key.name.clone(), FileTime(0)) };
        if self.settle("s3-upload", &key.name, self.admin.client().upload(body.bytes, request).await)?.is_some() {
            self.history.respond(call, Outcome::Done);
        }
        Ok(())
    }

    /// Reads a key with the plain client.
    pub(super) async fn download(&self, key: &Key) -> Verdict {
        let (client, call) = (self.admin.client(), self.history.invoke(CLIENT, &key.name, Operation::Read));
        let read = async {
            match client.tree().stat(key.name.clone()).await {
                Err(ClientError::NotFound { .. }) => Ok(None),
                file => client.download(&file?, &DownloadRequest::default())?.read_all().await.map(Some),
            }
        };
        let read = self.settle("s3-download", &key.name, read.await)?;
        read.map_or(Ok(()), |bytes| self.end_read(call, key, bytes.as_deref()))
    }

    fn end_read(&self, call: CallId, key: &Key, bytes: Option<&[u8]>) -> Verdict {
        let content = bytes.map_or(Ok(NO_OBJECT), |bytes| self.contents.borrow().identify(&key.name, bytes, None))?;
        self.history.respond(call, Outcome::Found(content));
        Ok(())
    }

    /// Deletes a key with the plain client.
    pub(super) async fn unlink(&self, key: &Key) -> Verdict {
        let call = self.begin_write(CLIENT, key, NO_OBJECT);
        let deleted = self.admin.client().tree().delete(key.name.clone(), None).await;
        if matches!(deleted, Err(ClientError::NotFound { .. })) {
            self.refuse("s3-unlink", key, call);
        } else if self.settle("s3-unlink", &key.name, deleted)?.is_some() {
            self.history.respond(call, Outcome::Done);
        }
        Ok(())
    }

    /// Writes or reads a key of the versioned bucket through the mount.
    pub(super) async fn use_mount(&self, key: &Key, random: &mut Random) -> Verdict {
        let mut mounted = self.mount.lock().await;
        // After a failure the mount is dropped. It would show its changes that are not stored, and store them at any time.
        let kernel = match mounted.take() {
            Some(kernel) => Some(kernel),
            None => self.settle("s3-mount", &key.name, mount(self.admin, &self.versioned.name.directory()).await)?,
        };
        let (Some(mut kernel), path) = (kernel, key.object.name.to_string()) else { return Ok(()) };
        if random.chance(500_000) {
            let body = self.contents.borrow_mut().draw(random);
            let call = self.begin_write(MOUNT, key, body.id);
            // A `close` after a failed write would store an empty version.
            let written = async {
                kernel.execute(&Call::Open(0, path, Access::REWRITE)).await?;
                kernel.execute(&Call::Write(0, 0, body.bytes)).await?;
                kernel.execute(&Call::Close(0)).await
            };
            let Some(_) = self.settle("s3-mount-write", &key.name, written.await)? else { return Ok(()) };
            self.history.respond(call, Outcome::Done);
        } else {
            let call = self.history.invoke(MOUNT, &key.name, Operation::Read);
            let read = match kernel.execute(&Call::ReadFile(path)).await {
                Ok(Reply::Bytes(bytes)) => Ok(Some(bytes)),
                Ok(_) | Err(Errno::NOENT) => Ok(None),
                Err(error) => Err(error),
            };
            let Some(bytes) = self.settle("s3-mount-read", &key.name, read)? else { return Ok(()) };
            self.end_read(call, key, bytes.as_deref())?;
        }
        *mounted = Some(kernel);
        Ok(())
    }
}
