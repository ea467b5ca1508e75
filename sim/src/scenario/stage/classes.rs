//! Steps for a cluster with SSDs and HDDs.

use super::{Stage, eventually};
use crate::cluster::operator;
use dfs_client::FileName;
use dfs_core::placement::class::{ClassPreference, DiskClass};
use dfs_core::wire::metadata::Health;

/// Starts a disk of `class` on each of `hosts`, with the next storage nodes that never ran.
pub async fn add_disks(stage: &Stage<'_>, class: DiskClass, hosts: &[usize]) {
    let admin = stage.observer().admin();
    let add = async {
        for host in hosts {
            let index = admin.nodes().await?.storage.len();
            let mut cluster = stage.cluster();
            let member = &mut cluster.cluster.storage[index];
            member.set_host(*host);
            if class == DiskClass::Hdd {
                member.machine().disk().make_hdd();
            }
            member.start().await?;

            eventually(async || {
                let nodes = admin.nodes().await.ok()?.storage;
                (nodes.get(index)?.health == Health::Alive).then_some(())
            })
            .await?;
        }
        Ok(())
    };

    stage.step(format_args!("add {} to the hosts {hosts:?}", class.plural()), add).await;
}

/// Changes the class of a directory, and of the files below it.
pub async fn set_class(stage: &Stage<'_>, directory: &str, class: ClassPreference) {
    let set = async {
        let name = FileName::new(directory)?;
        let tree = stage.observer().tree();
        tree.set_class(name.clone(), Some(class)).await?;
        Ok(tree.apply_class(name.prefix(), drop).await?)
    };
    stage.step(format_args!("{directory} gets the class {class}"), set).await;
}

/// Waits until all data is on its class as far as possible, and nothing moves any more.
pub async fn until_classes_settle(stage: &Stage<'_>) {
    let wait = async { operator::until_classes_settle(&mut stage.cluster(), stage.users[1]).await };
    stage.step("the data is on its classes", wait).await;
}
