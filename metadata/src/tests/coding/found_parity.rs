//! Tests recoveries from a backup that does not know the parity on the disks.

use super::*;
use crate::tests::recovery::recover;
use dfs_core::types::id::Epoch;

impl Leader {
    /// Codes the file, and then recovers the earlier metadata. Returns the shards on the disks.
    fn forget_conversion(&mut self) -> Vec<ChunkFacts> {
        let mut lost_history = self.clone();
        lost_history.set("erasure=0");
        lost_history.run();
        lost_history.set("erasure=1");
        lost_history.run();

        recover(&mut self.machine, 1_800_000_000);
        self.machine.wait(60_000);
        self.converter = Converter::default();
        lost_history.chunks()
    }

    /// Lets each live node compare its part of `shards` with the metadata, and report the result.
    fn take_inventories(&mut self, shards: &[ChunkFacts]) {
        let mut nodes = self.nodes();
        nodes.retain(|_, facts| facts.is_in_service());
        let alive = nodes.keys().copied().collect();

        for node in nodes.into_keys() {
            let mut disk: Vec<_> = shards.iter().filter(|shard| shard.is_on(node)).collect();
            disk.sort_by_key(|shard| stored(shard));
            let records = disk.iter().copied().map(stored).collect();
            let request = CheckInventory { after: None, records, is_last: true };
            let reply =
                check_inventory(&self.machine.state, node, OtherCopies::on(&alive), &request)
                    .unwrap();
            assert!(reply.garbage.is_empty() && reply.surplus.is_empty(), "{reply:?}");

            let losses =
                reply.missing.iter().map(|lost| Receipt::of_missing(lost.chunk, lost.epoch));
            record(&mut self.machine, node.0, losses.collect());
            for position in reply.unverified {
                self.report_found(disk[position as usize]);
            }
        }
        consistency::check(&self.machine.state);
    }

    /// Lets a shard's holder report that it found the shard on its disk.
    fn report_found(&mut self, shard: &ChunkFacts) {
        self.report_found_as(shard, OrderOutcome::Done { read_back: shard.checksum });
    }

    fn report_found_as(&mut self, shard: &ChunkFacts, outcome: OrderOutcome) {
        let target = shard.copies[0].node;
        let facts = self.nodes()[&target];
        let copy = CopyOrder {
            target,
            incarnation: facts.incarnation,
            drops: facts.drops,
            replaces: None,
            reason: CopyReason::Found,
        };
        let receipt = Receipt::of_intact(shard.chunk, shard.epoch, shard.checksum);
        record(&mut self.machine, target.0, vec![Receipt { copy: Some(copy), outcome, ..receipt }]);
    }

    fn discard_unknown(&mut self) {
        let history = cluster(&self.machine.state).unwrap().unwrap().0.history;
        let command = DiscardChunks { history, offline: BTreeSet::new(), abandoned: Vec::new() };
        self.machine.apply(command).unwrap();
    }
}

#[test]
fn an_old_backup_and_a_dead_host_lose_no_coded_file() {
    let mut backup = Leader::on(on_hosts(&THREE_HOSTS));
    backup.set("erasure=0");
    let shards = backup.forget_conversion();
    backup.discard_unknown();

    for host in [[1, 2], [3, 4], [5, 6]] {
        let mut leader = Leader { dead: host.to_vec(), ..backup.clone() };
        leader.take_inventories(&shards);
        assert!(leader.margin().is_some(), "without {host:?}");

        leader.run();
        assert_eq!((leader.stages(), leader.replica_count()), (vec![None; 2], 60));
    }
}

#[test]
fn damaged_parity_is_recorded_as_a_source_that_does_not_count() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let parity = leader.forget_conversion().swap_remove(4);
    let damaged = OrderOutcome::FoundDamaged { checksum: parity.checksum };

    leader.report_found_as(&parity, damaged);
    let recorded = leader.chunks().swap_remove(4);
    assert_eq!((recorded.chunk, recorded.checksum), (parity.chunk, parity.checksum));
    assert!(matches!(recorded.copies[..], [copy] if copy.bad.is_some() && !copy.counts));
    consistency::check(&leader.machine.state);

    // Damaged parity of another conversion does not displace an intact replica.
    leader.report_found(&parity);
    let later_parity = ChunkFacts { epoch: Epoch(parity.epoch.0 + 1), ..parity };
    leader.report_found_as(&later_parity, damaged);
    assert!(matches!(leader.chunks()[4].copies[..], [copy] if copy.counts));
}

#[test]
fn found_parity_permits_no_deletion() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let shards = leader.forget_conversion();

    // The first parity chunk creates the record of the coding, and the others update it.
    leader.report_found(&shards[4]);
    assert!(leader.stages().contains(&Some(CodingStage::Leaving)));
    leader.take_inventories(&shards);
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
    assert!(leader.groups().iter().all(|group| assess(group, &leader.nodes()).chunks_below > 0));

    leader.copy(&shards[0], leader.holders(&shards[1])[0], Source::Kept);
    leader.advance(CodingStep::Complete);
    leader.delete_all();
    assert_eq!(leader.replica_count(), 31);

    // The file is coded again, with new parity.
    leader.run();
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
    assert!(leader.chunks()[4].epoch > shards[4].epoch);
}

#[test]
fn found_parity_replaces_the_record_of_an_earlier_conversion() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let shards = leader.forget_conversion();
    leader.dead = vec![1, 2];

    leader.take_inventories(&shards);
    assert_eq!(leader.stages(), [Some(CodingStage::Coded); 2]);
    assert!(leader.margin().is_some());
}

#[test]
fn found_parity_is_used_although_another_conversion_has_begun() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let shards = leader.forget_conversion();
    leader.round();
    assert!(leader.stages().contains(&Some(CodingStage::Building)));

    leader.take_inventories(&shards);
    assert_eq!(leader.margin(), HEALTHY_MARGIN);

    leader.run();
    assert_eq!((leader.stages(), leader.replica_count()), (vec![Some(CodingStage::Coded); 2], 30));
}

#[test]
fn a_second_recovery_continues_the_adoption_of_parity() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let shards = leader.forget_conversion();
    leader.report_found(&shards[4]);

    recover(&mut leader.machine, 1_800_001_000);
    leader.take_inventories(&shards);
    assert_eq!((leader.replica_count(), leader.margin()), (30, HEALTHY_MARGIN));
}

#[test]
fn found_parity_cannot_overrule_an_agreed_checksum() {
    let mut leader = Leader::coded(&THREE_HOSTS);
    let parity = leader.forget_conversion().remove(4);
    let chunks_before = leader.chunks();

    leader.report_found(&ChunkFacts { checksum: Digest::of(b"wrong"), ..parity });
    assert_eq!(leader.chunks(), chunks_before);
}

/// Parity of another conversion cannot be adopted once its slot has a recorded replica.
#[test]
fn discarded_parity_stays_while_the_replicas_are_not_verified() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let parity = leader.forget_conversion().remove(4);
    let holder = leader.holders(&parity)[0];
    leader.report_found(&parity);

    let earlier_parity = ChunkFacts { epoch: Epoch(parity.epoch.0 - 1), ..parity };
    assert_eq!(leader.inventory(holder, &earlier_parity).unknown, [0]);

    // The backup lists three replicas of each chunk, of which at most one exists.
    leader.discard_unknown();
    let reply = leader.inventory(holder, &earlier_parity);
    assert!(reply.garbage.is_empty() && reply.is_partial);
    assert_eq!(reply.unknown, [0], "drains wait only for chunks that count as unknown");
}

#[test]
fn needed_parity_stays_if_the_lost_history_was_ahead_in_time() {
    let mut leader = Leader::on(on_hosts(&THREE_HOSTS));
    let mut parity = leader.forget_conversion().remove(4);
    let holder = leader.holders(&parity)[0];

    leader.report_found(&parity);

    // Date the parity after the recovery.
    parity.epoch =
        dfs_core::placement::erasure::parity_epoch(counters(&leader.machine.state).unwrap().time);
    parity.epoch.0 += 1;
    leader.discard_unknown();

    let reply = leader.inventory(holder, &parity);
    assert!(reply.garbage.is_empty());
    assert_eq!(reply.unknown, [0]);
}
