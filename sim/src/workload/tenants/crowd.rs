//! A hundred uploads at once into a new directory whose quota has room for a few.

use super::{OWNER, QUOTAS_HOLD, Tenants};
use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::workload::checked_user::CHUNK_BYTES;
use crate::workload::content::Content;
use dfs_client::UploadRequest;
use dfs_core::name::FileName;
use dfs_core::time::FileTime;
use dfs_core::unit::ChunkSize;
use dfs_core::wire::metadata::{
    ChangeGrant, FileTarget, ListEntry, ListFiles, ListUploads, Principal, Quota, Right, Rights, SetQuota,
};
use futures_util::future::try_join_all;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const UPLOADS: u32 = 100;

const SMALL_BYTES: u64 = 100;
const LARGE_BYTES: u64 = CHUNK_BYTES as u64 + 1;

/// Time after which the uploads are given up.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(60);

/// The pause before the first look at the directory. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_millis(4);

/// The files of a crowd, and what its quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crowd {
    /// Files of one chunk, which reserve nothing, against a limit of bytes.
    Small,
    /// Files of two chunks, which reserve their room, against a limit of bytes.
    Large,
    /// Both, against a limit of files.
    Mixed,
}

impl Crowd {
    pub const ALL: [Crowd; 3] = [Crowd::Small, Crowd::Large, Crowd::Mixed];

    /// The number of files that the quota has room for.
    pub const FITTING: usize = 4;

    fn size(self, upload: u32) -> u64 {
        if self == Crowd::Small || self == Crowd::Mixed && upload.is_multiple_of(2) { SMALL_BYTES } else { LARGE_BYTES }
    }

    fn quota(self) -> Quota {
        let fitting = Crowd::FITTING as u64;
        match self {
            // One byte is missing for another file.
            Crowd::Small | Crowd::Large => Quota { bytes: Some((fitting + 1) * self.size(0) - 1), files: None },
            Crowd::Mixed => Quota { bytes: None, files: Some(fitting) },
        }
    }
}

impl Tenants<'_> {
    /// Runs the uploads. Returns how many were acknowledged.
    pub async fn crowd(&self, crowd: Crowd) -> Result<usize, AnyError> {
        let name = FileName::new(format!("crowd/{}", self.crowds.replace(self.crowds.get() + 1)))?;
        let directory = FileTarget::Inode(self.make_directory(name.clone()).await?);
        self.execute(SetQuota { target: directory.clone(), change: crowd.quota().into() }).await?;
        let (principal, added) = (Principal::User(OWNER.to_owned()), Right::Write.into());
        self.execute(ChangeGrant { directory, principal, added, removed: Rights::NONE }).await?;

        let upload = async |number: u32| {
            let mut request = UploadRequest::new(name.join(number.to_string().as_bytes())?, FileTime(0));
            request.chunk_size = Some(ChunkSize::try_from(CHUNK_BYTES)?);
            let source = Content::new(number.into(), crowd.size(number)).source();
            let uploading = Box::pin(self.tenant(OWNER).user.client().upload(source, request));
            Ok::<_, AnyError>(usize::from(matches!(timeout(UPLOAD_TIMEOUT, uploading).await, Ok(Ok(_)))))
        };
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
        let stored: usize = tokio::select! {
            biased;
            stored = try_join_all((0..UPLOADS).map(upload)) => stored?.into_iter().sum(),
            failure = watch => return Err(failure),
        };
        self.shared.trace.record("crowd", format_args!("{name}: {stored} of {UPLOADS} {crowd:?} files are stored"));
        self.shared.tally.operation("crowd", "done");
        self.check_fitting(&name, stored, "acknowledged files")?;
        self.check_listings(&name).await.map(|()| stored)
    }

    /// Counts the files, and then the open uploads. Files are only added, so together they are never more than there are at the end.
    async fn check_listings(&self, directory: &FileName) -> Verdict {
        let (prefix, limit) = (directory.prefix(), UPLOADS);
        let Ok(page) = self.admin.ask(&ListFiles { prefix: prefix.clone(), after: None, limit }).await else {
            return Ok(());
        };
        let files = page.entries.iter().filter(|entry| matches!(entry, ListEntry::File(_))).count();
        let open = self.admin.ask(&ListUploads { prefix, after: None, limit }).await.map_or(0, |it| it.uploads.len());
        self.check_fitting(directory, files + open, "files and open uploads")
    }

    fn check_fitting(&self, directory: &FileName, count: usize, what: &str) -> Verdict {
        self.shared.tally.checked(QUOTAS_HOLD, 1);
        if count > Crowd::FITTING {
            let detail = format!("{directory} has {count} {what}, and room for {}", Crowd::FITTING);
            return Err(Failure::correctness(QUOTAS_HOLD, detail).into());
        }
        Ok(())
    }
}
