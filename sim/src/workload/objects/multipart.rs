//! Multipart uploads that are completed, aborted or abandoned.

use super::contents::{Body, digests};
use super::key::{Key, all_keys};
use super::{ObjectUsers, PARTS_ARE_FREED};
use crate::check::verdict::{Failure, Verdict};
use crate::world::random::Random;
use dfs_client::{Client, ClientError};
use dfs_core::limit::PART_BYTES_MIN;
use dfs_core::wire::metadata::{
    BucketInfo, CommitTarget, CompleteMultipart, CreateMultipart, Digests, Etag, KeyItem,
    Multipart, NewPart,
};

/// How a multipart upload ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Complete,
    Abort,
    Abandon,
}

impl Ending {
    pub const ALL: [Ending; 3] = [Ending::Complete, Ending::Abort, Ending::Abandon];
}

impl ObjectUsers<'_> {
    /// Uploads two small parts, the first one twice, and ends the upload as `ending` says.
    ///
    /// A completed object contains only the second part, because only an object's last part may be
    /// small.
    pub(super) async fn upload_parts(
        &self,
        client: &Client,
        key: &Key,
        ending: Ending,
        random: &mut Random,
    ) -> Verdict {
        let parts = [1, 1, 2].map(|number| (number, self.contents.borrow_mut().draw(random)));
        let Some(upload) =
            self.record_result("s3-parts", &key.name, store_parts(client, key, &parts).await)?
        else {
            return Ok(());
        };

        match ending {
            Ending::Complete => self.complete(client, key, upload, &parts[2..]).await,
            Ending::Abort => self
                .record_result(
                    "s3-abort",
                    &key.name,
                    client.objects().abort_multipart(&upload).await,
                )
                .map(drop),
            Ending::Abandon => Ok(()),
        }
    }

    /// Runs an upload with each ending in each bucket, and then completes a two-part upload.
    pub async fn end_uploads_in_every_way(&self, random: &mut Random) -> Verdict {
        let client = self.client();
        let keys = self.keys()?;
        for (key, ending) in keys.iter().zip(Ending::ALL.into_iter().cycle()) {
            self.upload_parts(&client, key, ending, random).await?;
        }

        // Use the part numbers 3 and 7, on the plain bucket's third key. Only the last part may be
        // small.
        let parts = [(3, PART_BYTES_MIN), (7, 100)]
            .map(|(number, size)| (number, self.contents.borrow_mut().generate(size)));
        let upload = store_parts(&client, &keys[2], &parts).await?;
        self.complete(&client, &keys[2], upload, &parts).await
    }

    /// Completes a multipart upload, and records it as a write of the concatenated `parts`.
    async fn complete(
        &self,
        client: &Client,
        key: &Key,
        upload: Multipart,
        parts: &[(u16, Body)],
    ) -> Verdict {
        let bytes: Vec<&[u8]> = parts.iter().map(|(_, body)| &body.bytes[..]).collect();
        let content = self.contents.borrow_mut().add(bytes.concat().into()).id;

        let request = CompleteMultipart {
            upload,
            parts: parts
                .iter()
                .map(|(number, body)| (*number, digests(body.id).etag.digest))
                .collect(),
            condition: Default::default(),
            digests: Digests {
                etag: Etag { parts: Some(parts.len() as u16), ..digests(content).etag },
                checksum: None,
            },
        };

        let complete = async { Ok(client.objects().complete_multipart(&request).await?.version) };
        self.write("s3-complete", key, content, complete).await.map(drop)
    }

    /// Aborts all multipart uploads that the listings show.
    pub(super) async fn abort_uploads(&self, client: &Client) -> Verdict {
        for bucket in [&self.plain, &self.versioned] {
            abort_all_uploads(client, bucket).await?;
        }
        Ok(())
    }
}

/// Starts a multipart upload, and stores these parts one after the other.
async fn store_parts(
    client: &Client,
    key: &Key,
    parts: &[(u16, Body)],
) -> Result<Multipart, ClientError> {
    let request =
        CreateMultipart { key: key.object.clone(), properties: Default::default(), checksum: None };
    let upload = Multipart {
        key: key.object.clone(),
        id: client.objects().create_multipart(&request).await?,
    };

    for (number, body) in parts {
        let part =
            NewPart { upload: upload.clone(), number: *number, digests: Some(digests(body.id)) };
        key.store(client, body, CommitTarget::Part(part.into())).await?;
    }
    Ok(upload)
}

/// Aborts the open multipart uploads of a bucket. No fault may be active.
pub async fn abort_all_uploads(client: &Client, bucket: &BucketInfo) -> Verdict {
    for item in client.objects().list_multiparts(all_keys(bucket), None).await?.items {
        // A listing without a delimiter has no common prefixes, so each item is one upload.
        let KeyItem::One(entry) = item else { continue };
        let upload = Multipart { key: Key::new(bucket, &entry.key)?.object, id: entry.id };
        let result = client.objects().abort_multipart(&upload).await;
        result
            .map_err(|error| Failure::liveness(PARTS_ARE_FREED, format!("{upload:?}: {error}")))?;
    }
    Ok(())
}
