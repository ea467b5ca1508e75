//! Reading one version of a file while its name is overwritten.

use super::{CheckedUser, OperationResult};
use crate::check::history::Operation;
use crate::check::verdict::{AnyError, Failure};
use dfs_client::{ClientError, DownloadRequest};
use dfs_core::types::name::FileName;
use dfs_core::types::range::ByteRange;
use dfs_core::wire::metadata::{FileInfo, FileTarget};
use std::time::Duration;
use tokio::time::sleep;

/// Name of the guarantee that a reader sees one revision of a file from start to end.
pub const VERSIONS_ARE_NOT_MIXED: &str = "versions-are-not-mixed";

impl CheckedUser<'_> {
    /// Reads one revision of a file in two halves, with a pause between them.
    pub async fn read_in_halves(
        &self,
        name: &FileName,
        pause: Duration,
    ) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            let stat = self.user.client().tree().stat(name.clone());
            let result = match self.run_with_timeout("read", name, stat).await? {
                Ok(info) => self.read_halves(name, info, pause).await?,
                Err(error) => Err(error),
            };

            // The revision must stay readable, even if the file was deleted or replaced after the
            // lookup.
            if let Err(ClientError::NotFound {
                target: target @ (FileTarget::Inode(_) | FileTarget::Revision(_)),
            }) = &result
            {
                let detail = format!(
                    "{target} is gone, although it was deleted only after {name} was looked up"
                );
                return Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into());
            }

            self.lookup_outcome(result)
        })
        .await
    }

    /// Reads a file, and pauses after the first bytes.
    ///
    /// The client continues with the tokens that it obtained before the pause.
    pub async fn read_with_pause(
        &self,
        name: &FileName,
        pause: Duration,
    ) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            let client = self.user.client();
            let info = match client.tree().stat(name.clone()).await {
                Ok(info) => info,
                Err(error) => return self.lookup_outcome(Err(error)),
            };

            let mut checker = self.content(&info)?.1.checker();
            // Fetch one chunk at a time, so that chunks are left to request after the pause.
            let mut reader = client.download(
                &info,
                &DownloadRequest { parallel: Some(1), ..DownloadRequest::default() },
            )?;
            if let Some(first_piece) = reader.next().await? {
                checker.check(&first_piece);
            }

            sleep(pause).await;
            let result = checker.read(reader).await;
            self.check_bytes(&info, &checker, result.is_ok().then_some(info.size))?;
            self.lookup_outcome(result.map(|()| info))
        })
        .await
    }

    /// Downloads and checks both halves of the revision `info`.
    ///
    /// The outer error is a violated guarantee. The inner error is a failed read, which a fault can
    /// cause.
    async fn read_halves(
        &self,
        name: &FileName,
        info: FileInfo,
        pause: Duration,
    ) -> Result<Result<FileInfo, ClientError>, AnyError> {
        // A file of less than two bytes cannot be split.
        if info.size < 2 {
            return Ok(Ok(info));
        }

        let mut checker = self.content(&info)?.1.checker();
        let half = info.size / 2;
        let first_half = ByteRange::From { first: 0, last: Some(half - 1) };
        let second_half = ByteRange::From { first: half, last: None };

        for (range, pause) in [(first_half, Duration::ZERO), (second_half, pause)] {
            sleep(pause).await;

            let request = DownloadRequest { range: Some(range), ..DownloadRequest::default() };
            let client = self.user.client();
            let download = async {
                let file = client.tree().stat(FileTarget::Revision(info.revision())).await?;
                checker.read(client.download(&file, &request)?).await?;
                Ok(file)
            };
            let file = match self.run_with_timeout("read", name, download).await? {
                Ok(file) => file,
                Err(error) => return Ok(Err(error)),
            };

            let mismatch = match checker.verdict() {
                Err(wrong_byte) => wrong_byte.to_string(),
                Ok(_) if file.revision() != info.revision() => {
                    format!("revision {} was read", file.revision())
                }
                Ok(_) => continue,
            };
            let detail =
                format!("{name} was read as revision {}, then: {mismatch}", info.revision());
            return Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into());
        }

        self.shared.tally.checked(VERSIONS_ARE_NOT_MIXED, 1);
        self.check_bytes(&info, &checker, Some(info.size))?;
        Ok(Ok(info))
    }
}
