//! A burst of concurrent uploads into a new directory whose quota admits only a few.

use super::{OWNER, QUOTAS_HOLD, Tenants};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::CHUNK_BYTES;
use crate::workload::content::Content;
use dfs_client::UploadRequest;
use dfs_core::types::name::FileName;
use dfs_core::types::time::FileTime;
use dfs_core::types::unit::ChunkSize;
use dfs_core::wire::metadata::{
    ChangeGrant, FileTarget, ListEntry, ListFiles, ListUploads, Principal, Quota, Right, Rights,
    SetQuota,
};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const UPLOADS: u32 = 100;

const SMALL_BYTES: u64 = 100;
const LARGE_BYTES: u64 = CHUNK_BYTES as u64 + 1;

/// Time after which an upload is abandoned.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before the first check of the directory. It doubles after each check.
const FIRST_PAUSE: Duration = Duration::from_millis(4);

/// The size of the files in a burst of uploads, and the kind of quota that limits them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadBurst {
    /// One-chunk files, which reserve no space, under a byte quota.
    Small,
    /// Two-chunk files, which reserve their space in advance, under a byte quota.
    Large,
    /// Files of both sizes, under a quota on the number of files.
    Mixed,
}

impl UploadBurst {
    pub const ALL: [UploadBurst; 3] = [UploadBurst::Small, UploadBurst::Large, UploadBurst::Mixed];

    /// The number of files that fit within the quota.
    pub const FITTING: usize = 4;

    /// Returns the size in bytes of the upload with this number.
    fn size(self, upload: u32) -> u64 {
        match self {
            UploadBurst::Small => SMALL_BYTES,
            UploadBurst::Mixed if upload.is_multiple_of(2) => SMALL_BYTES,
            UploadBurst::Large | UploadBurst::Mixed => LARGE_BYTES,
        }
    }

    /// Returns a quota that admits exactly [`Self::FITTING`] of the files.
    fn quota(self) -> Quota {
        let file_count = UploadBurst::FITTING as u64;
        match self {
            // Make the quota one byte too small for one more file.
            UploadBurst::Small | UploadBurst::Large => {
                Quota { bytes: Some((file_count + 1) * self.size(0) - 1), files: None }
            }
            UploadBurst::Mixed => Quota { bytes: None, files: Some(file_count) },
        }
    }
}

impl Tenants<'_> {
    /// Starts many uploads at once in a new directory, and checks that its quota holds.
    ///
    /// Returns the number of acknowledged uploads.
    pub async fn run_upload_burst(&self, burst: UploadBurst) -> Result<usize, AnyError> {
        let name = FileName::new(format!(
            "crowd/{}",
            self.burst_count.replace(self.burst_count.get() + 1)
        ))?;
        let directory = FileTarget::Inode(self.make_directory(name.clone()).await?);
        self.execute(SetQuota { target: directory.clone(), change: burst.quota().into() }).await?;

        let principal = Principal::User(OWNER.to_owned());
        let added = Right::Write.broad();
        self.execute(ChangeGrant { directory, principal, added, removed: Rights::NONE }).await?;

        // Each upload returns 1 if it was acknowledged in time, and 0 otherwise.
        let upload = async |number: u32| {
            let mut request =
                UploadRequest::new(name.join(number.to_string().as_bytes())?, FileTime(0));
            request.chunk_size = Some(ChunkSize::try_from(CHUNK_BYTES)?);
            let source = Content::new(number.into(), burst.size(number)).source();
            let uploading = Box::pin(self.tenant(OWNER).user.client().upload(source, request));
            Ok::<_, AnyError>(usize::from(matches!(
                timeout(UPLOAD_TIMEOUT, uploading).await,
                Ok(Ok(_))
            )))
        };

        // Check the quota while the uploads run. This future only completes on a violation.
        let watch = async {
            let mut pause = FIRST_PAUSE;
            loop {
                sleep(pause).await;
                if let Err(failure) = self.check_listings(&name).await {
                    return failure;
                }
                pause *= 2;
            }
        };

        let stored_count: usize = tokio::select! {
            biased;
            stored_count = try_join_all((0..UPLOADS).map(upload)) => stored_count?.into_iter().sum(),
            failure = watch => return Err(failure),
        };

        self.shared.trace.record(
            "crowd",
            format_args!("{name}: {stored_count} of {UPLOADS} {burst:?} files are stored"),
        );
        self.shared.tally.operation("crowd", "done");
        self.check_fitting(&name, stored_count, "acknowledged files")?;
        self.check_listings(&name).await.map(|()| stored_count)
    }

    /// Checks that the directory's files and open uploads together fit within the quota.
    ///
    /// The files are listed first, so an upload that commits between the two listings is not
    /// counted twice.
    async fn check_listings(&self, directory: &FileName) -> Verdict {
        let prefix = directory.prefix();
        let limit = UPLOADS;
        // A fault can make either listing fail. That only lowers the count, so it is ignored.
        let Ok(page) =
            self.admin.ask(&ListFiles { prefix: prefix.clone(), after: None, limit }).await
        else {
            return Ok(());
        };
        let files = page.entries.iter().filter(|entry| matches!(entry, ListEntry::File(_))).count();

        let open_uploads = self
            .admin
            .ask(&ListUploads { prefix, after: None, limit })
            .await
            .map_or(0, |page| page.uploads.len());
        self.check_fitting(directory, files + open_uploads, "files and open uploads")
    }

    /// Fails if `count` is more than the directory's quota admits. `items` says what was counted.
    fn check_fitting(&self, directory: &FileName, count: usize, items: &str) -> Verdict {
        self.shared.tally.checked(QUOTAS_HOLD, 1);
        if count > UploadBurst::FITTING {
            let detail = format!(
                "{directory} has {count} {items}, but its quota admits only {}",
                UploadBurst::FITTING
            );
            return Err(Failure::correctness(QUOTAS_HOLD, detail).into());
        }
        Ok(())
    }
}
