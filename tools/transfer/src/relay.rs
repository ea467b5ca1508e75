//! Copies files from one cluster to another, with all their metadata.
//!
//! The headers, the user metadata and the tags of an object are extended attributes, so every copy
//! gets them. An ETag exists only in a bucket. A copy from one bucket to another keeps the ETag
//! too.

use crate::contents::{StoredFile, StoredSource, read_error};
use crate::inherited_group::InheritedGroups;
use crate::preservation::{Direction, Fidelity, Preservation};
use crate::stored;
use dfs_client::failure::{Failure, of_upload};
use dfs_client::{
    Client, ClientError, ErrorKind, FileInfo, FileName, InodeId, Replace, Resume, UploadRequest,
};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{
    BucketName, BucketRefusal, Digests, EtagPattern, FileType, ListEntry, NewObject,
    ObjectCondition, ObjectKey, ObjectProperties, OpenObject, PartRange,
};
use tokio::sync::Mutex;

/// Copies files from one cluster to another. The bytes pass through this machine.
#[derive(Debug)]
pub struct Relay<'a> {
    from: RelayEnd<'a>,
    to: RelayEnd<'a>,
    groups: InheritedGroups,
}

/// One of the two clusters of a relay.
#[derive(Debug)]
struct RelayEnd<'a> {
    client: &'a Client,
    /// Caches the last bucket lookup.
    last_lookup: Mutex<Option<BucketLookup>>,
}

/// The result of checking whether a top-level name is a bucket.
#[derive(Debug)]
struct BucketLookup {
    name: BucketName,
    /// The bucket's directory. Absent if the user can see no bucket of this name.
    directory: Option<InodeId>,
}

impl<'a> Relay<'a> {
    /// Creates a relay that reads with the client `from` and writes with the client `to`.
    #[must_use]
    pub fn new(from: &'a Client, to: &'a Client) -> Relay<'a> {
        let from = RelayEnd { client: from, last_lookup: Mutex::default() };
        let to = RelayEnd { client: to, last_lookup: Mutex::default() };
        Relay { from, to, groups: InheritedGroups::default() }
    }

    /// Copies `file` with its attributes, chunk size and holes to the name in `request`.
    pub async fn copy(
        &self,
        file: &FileInfo,
        request: UploadRequest<'_>,
    ) -> Result<FileInfo, Failure> {
        let name = request.name.clone();
        let preservation = Preservation::new(Direction::BetweenClusters, Fidelity::Plain);
        let file = &self.groups.narrow(self.to.client, &name, file, &preservation).await?;
        let request = UploadRequest {
            attributes: preservation.initial(&file.into()).over(file.attributes),
            preserve: preservation.existing(),
            chunk_size: Some(file.chunk_size),
            resume: Resume::SameTime,
            ..request
        };

        let copy = async {
            let copy = self.upload(file, request).await?;
            let attributes = preservation.of_new(&file.into(), &(&copy).into());
            let entry = ListEntry::File(copy.clone());
            stored::set_attributes(self.to.client.tree(), &entry, &attributes).await?;
            Ok(copy)
        };
        Box::pin(copy).await.map_err(|error| match error {
            // Reading from the source cluster failed.
            ClientError::Source(cause) => read_error(cause).into(),
            // An object's only upload condition is that its name is still free.
            ClientError::Refused(Refusal::Bucket(BucketRefusal::ConditionFailed)) => {
                ClientError::NameExists { name }.into()
            }
            error => of_upload(error, &name),
        })
    }

    /// Streams `file` from the source cluster into an upload to the target cluster.
    async fn upload(
        &self,
        file: &FileInfo,
        request: UploadRequest<'_>,
    ) -> Result<FileInfo, ClientError> {
        let source = StoredSource::new(StoredFile { client: self.from.client, info: file });
        let to = self.to.client;

        // In a bucket, upload an object, which commits the ETag and the S3 metadata with the bytes.
        if file.attributes.file_type == FileType::Regular
            && let Some(key) = self.to.key(&request.name).await?
            && let digests = self.from.digests(file).await?
            && (digests.is_some() || !file.extended.0.is_empty())
        {
            let if_none_match =
                if request.replace == Replace::Never { Some(EtagPattern::Any) } else { None };
            let condition = ObjectCondition { if_none_match, ..ObjectCondition::default() };
            let properties =
                ObjectProperties { extended: file.extended.clone(), ..ObjectProperties::default() };
            return to
                .upload_object(source, request, NewObject { key, condition, digests, properties })
                .await;
        }

        to.upload(source, request).await
    }

    /// Returns true if `target` is an object whose S3 metadata differs from that of `source`.
    ///
    /// As in S3, the ETag, the headers and the user metadata belong to an object's version, so only
    /// a new copy changes them.
    pub(crate) async fn s3_metadata_differs(
        &self,
        source: &FileInfo,
        target: &FileInfo,
    ) -> Result<bool, ClientError> {
        // A file outside a bucket has no object key and no S3 metadata.
        if self.to.key(&target.name).await?.is_none() {
            return Ok(false);
        }

        if !source.extended.has_same_headers(&target.extended) {
            return Ok(true);
        }

        // Compare the ETags, if the source has one.
        let Some(source_digests) = self.from.digests(source).await? else { return Ok(false) };
        Ok(self
            .to
            .digests(target)
            .await?
            .is_none_or(|target_digests| target_digests.etag != source_digests.etag))
    }
}

impl RelayEnd<'_> {
    /// Returns the object key for a file name, or `None` if the name is not in a bucket.
    async fn key(&self, name: &FileName) -> Result<Option<ObjectKey>, ClientError> {
        let Some((bucket_name, key)) = BucketName::split(name) else { return Ok(None) };

        // Cache the last lookup, because consecutive files are usually in the same bucket.
        let mut last_lookup = self.last_lookup.lock().await;
        let bucket = match &*last_lookup {
            Some(lookup) if lookup.name == bucket_name => lookup.directory,
            _ => {
                let bucket = if_visible(self.client.buckets().find(&bucket_name).await)?;
                let directory = bucket.map(|bucket| bucket.info.directory);
                *last_lookup = Some(BucketLookup { name: bucket_name, directory });
                directory
            }
        };

        let name = FileName::new(key)?;
        Ok(bucket.map(|bucket| ObjectKey { bucket, name, is_directory: false }))
    }

    /// Returns the ETag and checksums of a file in a bucket, if they were computed from its bytes.
    async fn digests(&self, file: &FileInfo) -> Result<Option<Digests>, ClientError> {
        let Some(key) = self.key(&file.name).await? else { return Ok(None) };
        // Request only the object's summary, without its parts or chunk locations.
        let request = OpenObject {
            key,
            version: None,
            parts: PartRange { after: 0, limit: 0 },
            locates: false,
        };
        let Some(object) = if_visible(self.client.objects().open(&request).await)? else {
            return Ok(None);
        };

        // Ignore the digests if the object has changed since `file` was looked up.
        let is_same_revision =
            object.file.as_ref().is_some_and(|info| info.revision() == file.revision());
        if !is_same_revision {
            return Ok(None);
        }

        // An ETag with zero parts is derived from the revision, not from the bytes.
        Ok(object.summary.digests.filter(|digests| digests.etag.parts != Some(0)))
    }
}

/// Turns the errors "not found" and "denied" into `None`.
fn if_visible<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::Denied) => Ok(None),
        result => result.map(Some),
    }
}
