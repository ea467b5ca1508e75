//! Uses the common files as the objects of a bucket.

use super::{COLLEAGUE, CommonUser, ROOT, Turn};
use crate::check::verdict::{AnyError, Verdict};
use crate::cluster::Gateway;
use crate::workload::objects::{abort_all_uploads, digests};
use bytes::Bytes;
use dfs_client::{Client, ClientError, DownloadRequest, StageRequest};
use dfs_core::wire::metadata::{
    BucketInfo, CommitTarget, CompleteMultipart, CreateBucket, CreateMultipart, Digests, Etag,
    Multipart, NewPart, ObjectKey, OpenObject, UploadTarget,
};

/// An S3 user who reads ranges of objects, and replaces objects with multipart uploads.
pub struct ObjectUser {
    /// A gateway's client, which acts for the owner of the bucket.
    client: Client,
    bucket: BucketInfo,
}

impl ObjectUser {
    /// Makes the directory of the common files a bucket. No fault may be active.
    pub async fn start(admin: &Client, gateway: &Gateway) -> Result<ObjectUser, AnyError> {
        let request = CreateBucket {
            name: ROOT.parse()?,
            owner: Some(COLLEAGUE.to_owned()),
            adopts: true,
            has_locking: false,
            acl: Default::default(),
        };
        let bucket = admin.buckets().create(&request).await?;

        let signer = admin.access_keys().create(Some(COLLEAGUE)).await?.info.signer();
        Ok(ObjectUser { client: gateway.signed_by(&signer), bucket })
    }

    async fn read(&self, key: ObjectKey, turn: &mut Turn<'_>) -> Verdict {
        let range = turn.draw_range();
        let request = OpenObject { key, version: None, parts: Default::default(), locates: true };

        let read = async {
            let object = self.client.objects().open(&request).await?;
            let span = range.clone().into();
            let reader = self.client.objects().read(&object, span, &DownloadRequest::default());
            Ok::<_, AnyError>(reader.ok_or("the object is a delete marker")?.read_all().await?)
        };
        let result = read.await;
        turn.record_read("common-s3-get", range, result)
    }

    async fn replace(&self, key: ObjectKey, turn: &mut Turn<'_>) -> Verdict {
        let content = turn.draw_content();
        let part_digests = digests(turn.random.number());

        let upload = async {
            self.upload_as_part(key, content.clone(), part_digests).await?;
            turn.files.admin.user.client().tree().stat(turn.file.name()).await
        };
        let result = upload.await;
        if let Some(info) = turn.record_write("common-s3-parts", content, result)? {
            turn.record_blob("s3-part", &info);
        }
        Ok(())
    }

    /// Runs a multipart upload with one part. A further part would need at least 5 MiB.
    async fn upload_as_part(
        &self,
        key: ObjectKey,
        content: Bytes,
        digests: Digests,
    ) -> Result<(), ClientError> {
        let staging = StageRequest::new(UploadTarget::Replace(key.path()));
        let request =
            CreateMultipart { key: key.clone(), properties: Default::default(), checksum: None };
        let upload = Multipart { key, id: self.client.objects().create_multipart(&request).await? };

        let number = 1;
        let etag = digests.etag;
        let part = NewPart { upload: upload.clone(), number, digests: Some(digests) };
        let target = CommitTarget::Part(part.into());
        Box::pin(
            self.client.objects().put(content, staging, |_| async { Ok::<_, ClientError>(target) }),
        )
        .await?;

        let request = CompleteMultipart {
            upload,
            parts: [(number, etag.digest)].into_iter().collect(),
            condition: Default::default(),
            digests: Digests { etag: Etag { parts: Some(1), ..etag }, checksum: None },
        };
        self.client.objects().complete_multipart(&request).await.map(drop)
    }
}

impl CommonUser for ObjectUser {
    async fn step(&mut self, turn: &mut Turn<'_>) -> Verdict {
        let key = ObjectKey::new(self.bucket.directory, &turn.file.key())?;
        if turn.random.chance(150_000) {
            self.replace(key, turn).await
        } else {
            self.read(key, turn).await
        }
    }

    /// Aborts the multipart uploads that faults have interrupted.
    async fn reset(&mut self) -> Verdict {
        abort_all_uploads(&self.client, &self.bucket).await
    }
}
