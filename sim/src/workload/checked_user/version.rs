//! Reading one version of a file while its name is overwritten.

use super::{CheckedUser, OperationResult};
use crate::check::history::Operation;
use crate::check::verdict::{AnyError, Failure};
use dfs_client::{ClientError, DownloadRequest};
use dfs_core::name::FileName;
use dfs_core::range::ByteRange;
use dfs_core::wire::metadata::{FileInfo, FileTarget};
use std::time::Duration;
use tokio::time::sleep;

pub const VERSIONS_ARE_NOT_MIXED: &str = "versions-are-not-mixed";

impl CheckedUser<'_> {
    /// Looks up the revision of a file and reads it in two halves with a pause in between, like an interrupted reader.
    pub async fn read_in_halves(&self, name: &FileName, pause: Duration) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            let stat = self.user.client().tree().stat(name.clone());
            let read = match self.finish("read", name, stat).await? {
                Ok(info) => self.read_halves(name, info, pause).await?,
                Err(error) => Err(error),
            };
            if let Err(ClientError::NotFound { target: target @ (FileTarget::Inode(_) | FileTarget::Revision(_)) }) =
                &read
            {
                let detail = format!("{target} is gone, although it was deleted only after {name} was looked up");
                return Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into());
            }
            self.found(read)
        })
        .await
    }

    /// Reads a file, and pauses after the first bytes. After the pause, the client uses the tokens from before.
    pub async fn read_with_pause(&self, name: &FileName, pause: Duration) -> Result<OperationResult, AnyError> {
        self.record("read", name, Operation::Read, async {
            let client = self.user.client();
            let info = match client.tree().stat(name.clone()).await {
                Ok(info) => info,
                Err(error) => return self.found(Err(error)),
            };
            let mut checker = self.content(&info)?.1.checker();
            let mut reader =
                client.download(&info, &DownloadRequest { parallel: Some(1), ..DownloadRequest::default() })?;
            if let Some(first) = reader.next().await? {
                checker.check(&first);
            }
            sleep(pause).await;
            let read = checker.read(reader).await;
            self.check_bytes(&info, &checker, read.is_ok().then_some(info.size))?;
            self.found(read.map(|()| info))
        })
        .await
    }

    async fn read_halves(
        &self,
        name: &FileName,
        info: FileInfo,
        pause: Duration,
    ) -> Result<Result<FileInfo, ClientError>, AnyError> {
        if info.size < 2 {
            return Ok(Ok(info));
        }
        let mut checker = self.content(&info)?.1.checker();
        let half = info.size / 2;
        let first = ByteRange::From { first: 0, last: Some(half - 1) };
        let second = ByteRange::From { first: half, last: None };
        for (range, pause) in [(first, Duration::ZERO), (second, pause)] {
            sleep(pause).await;
            let request = DownloadRequest { range: Some(range), ..DownloadRequest::default() };
            let client = self.user.client();
            let download = async {
                let read = client.tree().stat(FileTarget::Revision(info.revision())).await?;
                checker.read(client.download(&read, &request)?).await?;
                Ok(read)
            };
            let read = match self.finish("read", name, download).await? {
                Ok(read) => read,
                Err(error) => return Ok(Err(error)),
            };
            let wrong_byte = checker.verdict().err().map(|wrong| wrong.to_string());
            let other_file =
                (read.revision() != info.revision()).then(|| format!("revision {} was read", read.revision()));
            if let Some(wrong) = wrong_byte.or(other_file) {
                let detail = format!("{name} was read as revision {}, then: {wrong}", info.revision());
                return Err(Failure::correctness(VERSIONS_ARE_NOT_MIXED, detail).into());
            }
        }
        self.shared.tally.checked(VERSIONS_ARE_NOT_MIXED, 1);
        self.check_bytes(&info, &checker, Some(info.size))?;
        Ok(Ok(info))
    }
}
