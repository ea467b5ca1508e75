//! Gives a mirrored tree homes, grants, quotas and volumes, and changes them at random.
//!
//! Directories change at whichever site is the source. Users and rights change only at the first
//! site, so the second one has only those that `mirror prepare` gave it.

use super::site::{ROOT, Site};
use super::tree::{self, name};
use crate::check::verdict::Verdict;
use crate::workload::common_files::COLLEAGUE;
use crate::world::random::Random;
use dfs_client::{Client, FileName, MembershipChange, Rights};
use dfs_core::model::IfNotEmpty;
use dfs_core::types::time::FileTime;
use dfs_core::wire::metadata::{
    BucketChange, CreateBucket, ExchangeNames, ExtendedChange, FileOwner, Principal, Quota, Right,
    SnapshotAction, UserSettings,
};

/// The group of the users with homes. Their names start with it too.
pub const STAFF: &str = "staff";

/// There are few paths for homes and volumes, so they are often reused.
const HOMES: [&str; 3] = ["homes/0", "homes/1", "homes/2"];
const VOLUMES: [&str; 2] = ["volumes/0", "volumes/1"];
/// The only file in a home or a volume.
const FILE: &str = "data";
/// The extended attribute in which the CSI driver keeps a volume's identity and size.
const VOLUME_ATTRIBUTE: &str = "csi.volume";

/// Creates the first users and a volume. Some runs also make the tree a bucket.
pub async fn set_up(site: &Site, random: &mut Random) -> Verdict {
    let client = site.admin();
    let group = Principal::Group(STAFF.to_owned());
    client.grants().grant(FileName::new(ROOT)?, group, Right::List.broad()).await?;

    for home in &HOMES[..2] {
        add_user(client, home, random).await?;
    }
    create_volume(client, VOLUMES[0], random).await?;
    if random.chance(500_000) {
        client.snapshots(Some(name(VOLUMES[0]))).create("first").await?;
    }

    if random.chance(500_000) && !site.is_bucket().await? {
        let request = CreateBucket {
            name: ROOT.parse()?,
            owner: Some(COLLEAGUE.to_owned()),
            adopts: true,
            has_locking: false,
            acl: Default::default(),
        };
        client.buckets().create(&request).await?;
    }
    Ok(())
}

/// Changes a user, a grant, a quota or a bucket setting. Many changes are refused.
pub async fn administer(site: &Site, random: &mut Random) {
    let outcome = Box::pin(change_rights(site, random)).await;
    site.shared.tally.operation("mirrored-right", if outcome.is_ok() { "done" } else { "refused" });
}

async fn change_rights(site: &Site, random: &mut Random) -> Verdict {
    let client = site.admin();
    let home = HOMES[random.index(HOMES.len())];
    let directory = name(&tree::random_path(random));

    let mut users = client.users().list().await?;
    users.retain(|user| user.name.starts_with(STAFF));
    let Some(user) = random.pick(&users) else { return add_user(client, home, random).await };
    let principal = if random.chance(300_000) {
        Principal::Group(STAFF.to_owned())
    } else {
        Principal::User(user.name.clone())
    };

    match random.index(10) {
        0 | 1 => add_user(client, home, random).await?,
        2 => client.users().remove(&user.name).await?,
        3 | 4 => drop(client.grants().grant(directory, principal, Rights::ALL).await?),
        5 => drop(client.grants().revoke(name(home), principal, Right::Write.broad()).await?),
        6 | 7 => _ = client.tree().set_quota(directory, ample_quota(random)).await?,
        8 => create_volume(client, VOLUMES[random.index(VOLUMES.len())], random).await?,
        _ => {
            let tags = [("budget".to_owned(), random.number().to_string())];
            client.buckets().change(site.root, BucketChange::Tags(tags.into())).await?;
        }
    }
    Ok(())
}

/// Writes to, renames, snapshots or deletes a home or a volume. Many changes are refused.
pub async fn change_directory(client: &Client, random: &mut Random) -> Verdict {
    let is_volume = random.chance(500_000);
    let paths: &[&str] = if is_volume { &VOLUMES } else { &HOMES };
    let path = paths[random.index(paths.len())];
    let other_path = paths[random.index(paths.len())];
    let file = format!("{path}/{FILE}");
    let snapshots = client.snapshots(Some(name(path)));

    match random.index(8) {
        0 | 1 => drop(client.tree().move_name(name(path), name(other_path)).await?),
        2 => swap(client, path, other_path).await?,
        3 => {
            let inode = client.tree().find(name(path)).await?.ok_or("it is gone")?.inode();
            for snapshot in snapshots.list().await?.iter().filter(|info| info.root == inode) {
                snapshots.change(&snapshot.name, SnapshotAction::Delete).await?;
            }

            // The directory may be empty already.
            drop(client.tree().delete(name(&file), None).await);
            client.tree().remove_directory(name(path), IfNotEmpty::Fail, None).await?;
        }
        4 if is_volume => drop(snapshots.create(&format!("backup-{}", random.index(2))).await?),
        _ => tree::put(client, &file, random.number().to_string().into()).await?,
    }
    Ok(())
}

/// Swaps the names of two homes, and those of two volumes, as far as they exist.
pub async fn swap_directories(client: &Client) {
    drop(swap(client, HOMES[0], HOMES[1]).await);
    drop(swap(client, VOLUMES[0], VOLUMES[1]).await);
}

async fn swap(client: &Client, first: &str, second: &str) -> Verdict {
    let paths = [name(first).into(), name(second).into()];
    client.tree().exchange(ExchangeNames { paths, expected: None }).await?;
    Ok(())
}

/// Draws a quota that no run fills.
fn ample_quota(random: &mut Random) -> Quota {
    Quota { bytes: Some(random.within(100..=200) << 20), files: None }
}

/// Adds a member of the staff with a new home. Fails if `home` exists.
async fn add_user(client: &Client, home: &str, random: &mut Random) -> Verdict {
    if client.tree().find(name(home)).await?.is_some() {
        return Err("the home is taken".into());
    }

    let uid = random.within(1000..=1 << 30) as u32;
    let user = format!("{STAFF}-{uid}");
    let settings = UserSettings {
        owner: Some(FileOwner { user: uid, group: uid }),
        quota: ample_quota(random),
        ..UserSettings::default()
    };
    client.users().add_with_settings(&user, Some(name(home)), settings).await?;

    client.users().set_membership(STAFF, &[user], MembershipChange::Add).await?;
    Ok(())
}

/// Creates or resizes a directory with a quota and a label, as the CSI driver does.
async fn create_volume(client: &Client, path: &str, random: &mut Random) -> Verdict {
    let quota = ample_quota(random);
    let label =
        ExtendedChange { name: VOLUME_ATTRIBUTE.to_owned(), value: Some(quota.to_string().into()) };

    client.tree().make_directory(name(path), FileTime(8)).await?;
    client.tree().set_quota(name(path), quota).await?;
    client.tree().set_attributes(name(path), Default::default(), Some(label)).await?;
    Ok(tree::put(client, &format!("{path}/{FILE}"), vec![1; 100].into()).await?)
}
