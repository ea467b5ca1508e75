//! The feature `classes`: the cluster has SSDs and HDDs, and all files keep changing their class.
//!
//! The class changes right before the faults, so these hit the moves.

use super::participant::{Participant, Run};
use crate::check::verdict::Verdict;
use crate::cluster::{Member, operator};
use crate::workload::checked_user::{CHUNK_BYTES, UploadMode};
use crate::world::random::Random;
use async_trait::async_trait;
use dfs_client::{ClientError, FileName, InodeId, NameBytes};
use dfs_core::model::refusal::Refusal;
use dfs_core::placement::class::ClassPreference;
use dfs_core::wire::metadata::FileTarget;

const PREFERENCES: [ClassPreference; 3] =
    [ClassPreference::Auto, ClassPreference::Ssd, ClassPreference::Hdd];

pub(super) struct Classes {
    pub random: Random,
}

/// Turns about half of the disks into HDDs. The first three have both classes.
pub(super) fn mix_disks(nodes: &[Member], random: &mut Random) {
    let ssd_index = random.index(3);
    let hdd_index = (ssd_index + 1 + random.index(2)) % 3;

    for (index, node) in nodes.iter().enumerate() {
        if index == hdd_index || (index != ssd_index && random.chance(500_000)) {
            node.machine().disk().make_hdd();
        }
    }
}

#[async_trait(?Send)]
impl Participant for Classes {
    async fn before_faults(&mut self, run: &mut Run<'_>) -> Verdict {
        run.record_action("change-class");
        let class = PREFERENCES[self.random.index(PREFERENCES.len())];

        let tree = run.client().tree();
        match tree.set_class(FileTarget::Inode(InodeId::ROOT), Some(class)).await {
            // The only disk of this class is draining.
            Err(ClientError::Refused(Refusal::NoSuchDisks(_))) => return Ok(()),
            result => result?,
        };
        tree.apply_class(NameBytes::default(), drop).await?;
        Ok(())
    }

    async fn finish(self: Box<Self>, run: &mut Run<'_>) -> Verdict {
        // Change the class of one file. That starts a pass, which also finds the recent small
        // files. Without it, they would wait for half an hour, until their reservation ends.
        let directory = FileName::new("classes")?;
        let name = FileName::new("classes/last")?;
        run.judge.upload(&name, CHUNK_BYTES.into(), UploadMode::Plain).await?;

        let tree = run.client().tree();
        for class in [ClassPreference::Hdd, ClassPreference::Ssd] {
            tree.set_class(directory.clone(), Some(class)).await?;
            tree.apply_class(directory.prefix(), drop).await?;
        }
        operator::until_classes_settle(&mut run.cluster, run.judge).await
    }
}
