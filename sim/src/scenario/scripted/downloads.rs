//! Scenarios about downloads while replicas fail.

use super::{ScriptedScenario, Stage, kib, mib, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::{
    BadLink, Crash, Pause, PowerCut, SlowDisk, SlowLink, StallingDisk, Unplug,
};
use crate::scenario::stage::Nodes::{AllStorage, Holder, Storage};
use crate::scenario::stage::locality::LocalReader;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("local-replica", 3, 3, local_replica)
            .shows("A read prefers the local replica, unless its node is slow or down (26)."),
        scripted("replica-down", 3, 3, replica_down)
            .shows("A reader uses another replica if one is down (26)."),
        scripted("replica-slow", 3, 3, replica_slow)
            .shows("A slow replica does not delay a reader for long (26)."),
        scripted("replica-corrupt", 3, 3, replica_corrupt)
            .shows("A flipped bit is never served: another replica is read (26, 28)."),
        scripted("range-of-rotten-copies", 3, 3, range_of_rotten_copies)
            .shows("A range has exactly the right bytes, even if replicas are damaged (12, 28).")
            .large_chunks(),
        scripted("cut-off-download", 3, 3, cut_off_download)
            .shows("An interrupted download resumes, and never mixes two files (8, 13)."),
        scripted("replica-dies", 3, 3, replica_dies)
            .shows("A replica that dies during a download is replaced (26)."),
        scripted("replica-hangs", 3, 3, replica_hangs)
            .shows("A node that hangs does not hang a reader (27)."),
        scripted("one-bad-node", 3, 3, one_bad_node).shows(
            "One bad node delays a reader by less than a second, whatever its fault (26, 27).",
        ),
        scripted("no-replica", 3, 3, no_replica).shows(
            "With all replicas down, a reader's error names the chunk that cannot be read (26).",
        ),
        scripted("one-replica-left", 3, 3, one_replica_left)
            .shows("Any one of three replicas is enough for a reader (26)."),
    ]
}

/// A reader on the machine of storage node 2 reads from that node only while it is quick.
async fn local_replica(stage: &Stage<'_>) {
    // The file has six chunks. Without a preference, each node would send a third.
    stage.upload("a", kib(384)).await;
    stage.expect_copies("a", 3).await;
    let reader = LocalReader::start(stage, Storage(2)).await;
    reader.expect_local_share(stage, "a", 90..=100).await;

    // The reader needs some reads to notice that the node is slow.
    reader.set_local_delay(stage, milliseconds(100)).await;
    reader.expect_local_share(stage, "a", 0..=60).await;
    reader.expect_local_share(stage, "a", 0..=20).await;

    // The reader returns to the node once its measurements and its connection have expired.
    reader.set_local_delay(stage, milliseconds(1)).await;
    stage.wait(seconds(70)).await;
    reader.expect_local_share(stage, "a", 90..=100).await;

    stage.inject(Crash, Storage(2)).await;
    reader.expect_local_share(&stage.within(seconds(3)), "a", 0..=1).await;
}

/// A file stays readable while the first, and then the second, holder of its chunk 0 crashes.
async fn replica_down(stage: &Stage<'_>) {
    stage.upload("a", mib(1)).await;
    stage.expect_copies("a", 3).await;

    // `Holder` takes the file, the chunk index, and a position among that chunk's nodes.
    stage.inject(Crash, Holder("a", 0, 0)).await;
    stage.within(seconds(10)).read_back("a").await;

    stage.inject(Crash, Holder("a", 0, 1)).await;
    stage.within(seconds(10)).read_back("a").await;
}

/// Slow disks and bad links delay a read only for a bounded time.
async fn replica_slow(stage: &Stage<'_>) {
    stage.upload("a", kib(300)).await;
    stage.expect_copies("a", 3).await;

    // Slow down the first node that holds chunk 0, and then nodes 2 and 3.
    let node = stage.inject(StallingDisk, Holder("a", 0, 0)).await;
    stage.inject(SlowLink, node).await;
    stage.within(seconds(10)).read_back("a").await;

    stage.inject(SlowDisk, Storage(2)).await;
    stage.inject(BadLink, Storage(3)).await;
    stage.within(seconds(30)).read_back("a").await;
}

/// Reads return the right bytes although replicas of chunks 0 and 1 have flipped bits.
async fn replica_corrupt(stage: &Stage<'_>) {
    stage.upload("a", kib(200)).await;
    stage.expect_copies("a", 3).await;

    // `flip_bit` damages one node's replica of the chunk with the given index.
    stage.flip_bit("a", 0, Storage(1)).await;
    stage.read_back("a").await;
    stage.read_back("a").await;

    // Now only node 2's replica of chunk 0 has never been damaged.
    stage.flip_bit("a", 1, Storage(2)).await;
    stage.flip_bit("a", 0, Storage(3)).await;
    stage.read_back("a").await;
    stage.read_back("a").await;
    stage.within(seconds(5)).read_back("a").await;
}

/// Range reads return exactly the right bytes despite corrupt replicas and crashed nodes.
///
/// `read_range` takes the first and last byte, and `flip_bit` takes a chunk index.
async fn range_of_rotten_copies(stage: &Stage<'_>) {
    let end = mib(2) + kib(3);
    stage.upload("a", end).await;
    stage.expect_copies("a", 3).await;
    stage.read_range("a", kib(64) - 1, kib(64)).await;

    stage.flip_bit("a", 0, Storage(1)).await;
    stage.flip_bit("a", 1, Storage(2)).await;
    stage.read_range("a", 0, mib(1)).await;

    stage.flip_bit("a", 0, Storage(3)).await;
    stage.flip_bit("a", 1, Storage(3)).await;
    stage.read_range("a", mib(1) - 1, mib(1)).await;
    stage.read_range("a", 5, end + 5).await;

    stage.inject(Crash, Storage(2)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_range("a", kib(1900), end - 1).await;

    stage.recover(Storage(2)).await;
    stage.read_range("a", end - 1, end - 1).await;
}

/// An interrupted download resumes despite faults, and never mixes the bytes of two files.
async fn cut_off_download(stage: &Stage<'_>) {
    stage.upload("a", mib(2) + 5).await;
    stage.expect_copies("a", 3).await;

    // Read 700 KiB. Then crash one node, and damage the unread chunk 12 on another.
    let beginning = stage.read_beginning("a", kib(700)).await;
    stage.inject(Crash, Storage(1)).await;
    stage.flip_bit("a", 12, Storage(2)).await;
    stage.resume_read("a", beginning).await;
    stage.recover(Storage(1)).await;

    // Resume a download that was already complete.
    let beginning = stage.read_beginning("a", mib(2) + 5).await;
    stage.resume_read("a", beginning).await;

    // Resume a download whose file was replaced meanwhile.
    let beginning = stage.read_beginning("a", kib(700)).await;
    stage.delete("a").await;
    stage.upload("a", mib(1)).await;
    stage.resume_read("a", beginning).await;
}

/// A download finishes although two of its three replicas lose power meanwhile.
async fn replica_dies(stage: &Stage<'_>) {
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read("a").spawn();
    stage.wait(milliseconds(20)).await;
    stage.inject(PowerCut, Storage(1)).await;
    stage.wait(milliseconds(100)).await;
    stage.inject(PowerCut, Storage(2)).await;
    read.within(seconds(15)).await;
}

/// A download finishes although a storage node hangs meanwhile.
async fn replica_hangs(stage: &Stage<'_>) {
    stage.upload("a", mib(3)).await;
    stage.expect_copies("a", 3).await;

    let read = stage.read("a").spawn();
    stage.wait(milliseconds(20)).await;
    stage.inject(Pause, Storage(1)).await;
    read.within(seconds(15)).await;
    stage.within(seconds(15)).read_back("a").await;
}

/// One faulty storage node barely delays a read, whatever its fault is.
async fn one_bad_node(stage: &Stage<'_>) {
    stage.upload("a", kib(700)).await;
    stage.expect_copies("a", 3).await;
    stage.read_back("a").await;

    stage.lose_replies(Storage(2)).await;
    stage.within(seconds(1)).read_back("a").await;
    stage.deliver_replies(Storage(2)).await;
    stage.wait(seconds(16)).await;

    let faults = [
        (1, Pause),
        (2, StallingDisk),
        (3, SlowDisk),
        (1, SlowLink),
        (2, Unplug),
        (3, Crash),
        (1, BadLink),
    ];
    for (node, fault) in faults {
        stage.inject(fault, Storage(node)).await;

        // Allow more time on a bad link, where random packet loss delays the read.
        let limit = seconds(if fault == BadLink { 2 } else { 1 });
        stage.within(limit).read_back("a").await;
        stage.within(limit).read_back("a").await;

        stage.recover(Storage(node)).await;
        stage.wait(seconds(16)).await;
        stage.read_back("a").await;
    }
}

/// With all storage nodes down, the read error names the unreadable chunk (blob 1, index 0).
async fn no_replica(stage: &Stage<'_>) {
    stage.upload("a", kib(200)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(Crash, AllStorage).await;
    stage.within(seconds(30)).read("a").refused("chunk 1:0 cannot be read").await;

    stage.recover(Storage(2)).await;
    stage.read_back("a").await;
}

/// Any one of three replicas is enough to read a file.
async fn one_replica_left(stage: &Stage<'_>) {
    stage.upload("a", kib(500)).await;
    stage.expect_copies("a", 3).await;

    stage.inject(Crash, Storage(1)).await;
    stage.inject(Crash, Storage(2)).await;
    stage.read_back("a").await;

    stage.recover(Storage(1)).await;
    stage.inject(Crash, Storage(3)).await;
    stage.read_back("a").await;

    stage.recover(Storage(2)).await;
    stage.inject(Crash, Storage(1)).await;
    stage.read_back("a").await;
}
