//! Adopts the volumes that lack their quotas: copies of a mirror, and restores from snapshots.
//!
//! The driver learns of neither, so the controller searches its directories again and again.

use crate::grpc::Status;
use crate::label;
use crate::secret::Secret;
use crate::site;
use dfs_client::{Client, ClientError, ErrorKind, FileName, FileTarget, InodeId, Right, advice};
use dfs_core::model::refusal::Refusal;
use dfs_core::wire::metadata::{DirectoryInfo, KEPT_ROOTS_DIRECTORY, ListEntry, ListLevel, Quota};
use futures_util::future::join_all;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The minimum pause between two searches.
const SEARCH_PAUSE_MIN: Duration = Duration::from_secs(10);
/// The pause after a search grows by this for each entry that it visited, to limit its load.
const PAUSE_PER_ENTRY: Duration = Duration::from_millis(30);
/// The maximum pause between two searches, and the pause after a refusal.
const SEARCH_PAUSE_MAX: Duration = Duration::from_secs(600);
/// The entries on one page of the search. Its volumes are adopted concurrently.
const PAGE_ENTRIES: u32 = 32;
/// The search ends after this many entries that are not volumes, as in a large static volume.
const OTHER_ENTRIES_MAX: usize = 100_000;
/// How often a size is compared again, in case another process has changed it meanwhile.
const SIZE_ATTEMPTS_MAX: usize = 4;

/// Gives each volume below `directory` its quota. Returns the number of visited entries.
///
/// Does nothing while a mirror keeps the directory read-only.
///
/// # Errors
/// The cluster is unavailable, or the client lacks a right on the directory.
pub async fn adopt_volumes(client: &Client, directory: &FileName) -> Result<u32, ClientError> {
    let Some(entry) = find_writable(client, directory).await? else { return Ok(0) };
    let cluster = client.admin().cluster_id().await?;
    if !entry.extended().0.contains_key(&site::attribute_name(cluster)) {
        site::record(client, entry.inode(), cluster).await?;
    }
    search(client, directory).await
}

/// Looks up a directory. Returns `None` if it is missing, or a mirror keeps it read-only.
async fn find_writable(
    client: &Client,
    directory: &FileName,
) -> Result<Option<ListEntry>, ClientError> {
    let lookup = client.tree().find_with_rights(directory.clone()).await?;
    Ok(if lookup.is_read_only { None } else { lookup.entry })
}

/// Adopts the volumes below a directory, breadth first. Does not look inside of them.
async fn search(client: &Client, directory: &FileName) -> Result<u32, ClientError> {
    let first_page = |directory: &FileName| ListLevel {
        start: InodeId::ROOT,
        prefix: directory.prefix(),
        after: None,
        limit: PAGE_ENTRIES,
    };
    let mut requests = VecDeque::from([first_page(directory)]);
    let mut other_entries = 0;
    let mut visited_entries = 0;

    while other_entries < OTHER_ENTRIES_MAX
        && let Some(request) = requests.pop_front()
    {
        let page = client.tree().list_level_page(&request).await?;
        if let Some(last_entry) = page.entries.last().filter(|_| page.more) {
            requests.push_back(ListLevel { after: Some(last_entry.text()), ..request });
        }

        let mut adoptions = Vec::new();
        for entry in page.entries {
            visited_entries += 1;
            match entry {
                ListEntry::Directory(info) if label::is_volume(&info.extended) => {
                    adoptions.push(adopt_or_skip(client, info));
                    continue;
                }
                ListEntry::Directory(info) if may_contain_volumes(&info) => {
                    requests.push_back(first_page(&info.name));
                }
                _ => {}
            }
            other_entries += 1;
        }

        for outcome in join_all(adoptions).await {
            outcome?;
        }
    }

    if !requests.is_empty() {
        tracing::warn!(
            "{}",
            advice!(
                "stopped searching {directory} for volumes, so some may have no size limit; move \
                 other data out of it and run {} again",
                "csi setup"
            )
        );
    }
    Ok(visited_entries)
}

/// Returns false for a leaf, and for the directories of unfinished and of deleted volumes.
fn may_contain_volumes(directory: &DirectoryInfo) -> bool {
    let name = directory.name.base();
    directory.subdirectories > 0
        && !name.starts_with(crate::controller::DRAFT_PREFIX)
        && name != KEPT_ROOTS_DIRECTORY.as_bytes()
}

/// Adopts a volume. Only logs a refusal, so that one volume cannot block the others.
async fn adopt_or_skip(client: &Client, volume: DirectoryInfo) -> Result<(), ClientError> {
    match adopt(client, &volume, None).await {
        Err(error) if ![ErrorKind::Unavailable, ErrorKind::Denied].contains(&error.kind()) => {
            tracing::warn!(volume = %volume.name, "cannot adopt a volume: {error}");
            Ok(())
        }
        outcome => outcome.map(drop),
    }
}

/// Makes a volume's quota and its recorded size equal.
///
/// Volumes only grow, so the size becomes the largest of these two and `bytes_min`. Returns the
/// quota.
pub(crate) async fn adopt(
    client: &Client,
    volume: &DirectoryInfo,
    bytes_min: Option<u64>,
) -> Result<Quota, ClientError> {
    let target = FileTarget::Inode(volume.inode);
    let mut quota = Quota { bytes: bytes_min, files: None };
    for attempt in 1..=SIZE_ATTEMPTS_MAX {
        let enforced_quota = client.tree().usage(target.clone()).await?.usage.quota;
        let entry = client.tree().find(target.clone()).await?;
        let recorded_quota = entry.map_or_default(|entry| Quota::of_volume(entry.extended()));
        quota = Quota {
            bytes: quota.bytes.max(enforced_quota.bytes).max(recorded_quota.bytes),
            files: enforced_quota.files.or(recorded_quota.files),
        };
        if recorded_quota == quota && enforced_quota == quota {
            break;
        }

        // Record the size first: a read-only site refuses that, but would accept the quota.
        if recorded_quota != quota {
            label::record_quota(client, volume.inode, quota).await?;
        }
        if enforced_quota != quota {
            match client.edits().quota(target.clone(), enforced_quota, quota.into()).await {
                Ok(()) => {
                    tracing::info!(volume = %volume.name, "set the quota of a volume to its size");
                }
                // The next attempt takes the other change into account.
                Err(ClientError::Refused(Refusal::SettingChanged))
                    if attempt < SIZE_ATTEMPTS_MAX => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(quota)
}

/// Adopts the controller's volumes at intervals.
pub(crate) async fn watch(secret: Arc<Secret>) -> ! {
    loop {
        // The check of the Secret reports a wrong one.
        let outcome = match secret.client() {
            Ok(client) => adopt_managed(&client).await,
            Err(_) => Ok(0),
        };

        let pause = match outcome {
            Ok(entries) => PAUSE_PER_ENTRY * entries,
            Err(error) if [ErrorKind::Unavailable, ErrorKind::Denied].contains(&error.kind()) => {
                SEARCH_PAUSE_MIN
            }
            Err(error) => {
                tracing::warn!("cannot check the sizes of the volumes: {}", Status::from(error));
                SEARCH_PAUSE_MAX
            }
        };
        tokio::time::sleep(pause.clamp(SEARCH_PAUSE_MIN, SEARCH_PAUSE_MAX)).await;
    }
}

/// Searches the directories that the client manages. Returns the number of visited entries.
async fn adopt_managed(client: &Client) -> Result<u32, ClientError> {
    let user = client.users().who_am_i().await?.user;
    let mut entries = 0;

    for grant in client.grants().usable_by(&user).await? {
        if grant.rights.has(Right::Manage)
            && let Ok(directory) = FileName::new(grant.name.without_slash())
        {
            entries += adopt_volumes(client, &directory).await?;
        }
    }
    Ok(entries)
}
