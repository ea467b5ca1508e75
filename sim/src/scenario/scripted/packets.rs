//! Scenarios about large packets, and about transfers over a long distance.

use super::{ScriptedScenario, Stage, mib, milliseconds, scripted, seconds};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, User};
use crate::world::network::Link;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("large-packets", 1, 1, large_packets)
            .shows("A short and clean path gets large packets, also through a tunnel (22)."),
        scripted("large-packets-on-bad-links", 1, 1, large_packets_on_bad_links)
            .shows("Allowing large packets makes no transfer over a slow, long or lossy link slower (22)."),
        scripted("large-packets-end", 1, 1, large_packets_end)
            .shows("Transfers go on with ordinary packets when their path goes bad (22)."),
        scripted("large-packets-end-between-nodes", 1, 3, large_packets_end_between_nodes)
            .shows("The same holds for the paths between storage nodes (22)."),
        scripted("large-packets-share", 1, 1, large_packets_share)
            .shows("At a bottleneck, large packets get no more than their share (22)."),
        scripted("long-distance", 1, 1, long_distance)
            .shows("One transfer reaches 100 MiB/s over a round trip of 80 ms (22)."),
        scripted("two-threads", 1, 1, two_threads)
            .shows("The chunks of one transfer are shared between two threads (22)."),
    ]
}

fn losing(ppm: u32) -> Link {
    Link { loss_ppm: ppm, ..Link::default() }
}

fn slow() -> Link {
    Link { bandwidth: 1_250_000, ..Link::default() }
}

fn distant() -> Link {
    Link { delay: milliseconds(40), ..Link::default() }
}

fn tunnel() -> Link {
    Link { udp_payload_max: 1280 - 28, ..Link::default() }
}

fn firewall() -> Link {
    Link { passes_only_quic: true, ..Link::default() }
}

/// Turns off the packet loss that scenarios usually have.
async fn clean_links(stage: &Stage<'_>) {
    for nodes in [AllMetadata, AllStorage] {
        stage.set_link(nodes, Link::default()).await;
    }
}

async fn large_packets(stage: &Stage<'_>) {
    clean_links(stage).await;
    let repeating = Link { duplicate_ppm: 20_000, ..Link::default() };
    for (name, link) in [("no fault", Link::default()), ("an MTU of 1280", tunnel()), ("repetitions", repeating)] {
        stage.set_link(AllStorage, link).await;
        stage.compare_packets(name, mib(64), 1, true).await;
    }
}

async fn large_packets_on_bad_links(stage: &Stage<'_>) {
    clean_links(stage).await;
    // Large packets would begin with the seventh chunk.
    for (name, link, rounds) in [
        ("10 Mbit/s", slow(), 1),
        ("80 ms", distant(), 1),
        ("1 % of loss", losing(10_000), 2),
        ("5 % of loss", losing(50_000), 1),
        ("reordering", Link { reorder_ppm: 10_000, ..Link::default() }, 2),
        ("a firewall", firewall(), 1),
    ] {
        stage.set_link(AllStorage, link).await;
        stage.compare_packets(name, mib(32), rounds, false).await;
    }
}

async fn large_packets_end(stage: &Stage<'_>) {
    clean_links(stage).await;
    // Behind a firewall that drops all pieces, a node cannot be told from a dead one.
    for (bad, limit) in [(losing(10_000), 2), (losing(50_000), 2), (slow(), 4), (tunnel(), 2), (firewall(), 7)] {
        stage.spoil_link_during_transfers(AllStorage, (Link::default(), bad), mib(52), seconds(limit)).await;
    }
}

async fn large_packets_end_between_nodes(stage: &Stage<'_>) {
    clean_links(stage).await;
    for bad in [losing(10_000), firewall()] {
        stage.spoil_link_during_transfers(AllStorage, (Link::default(), bad), mib(72), seconds(7)).await;
        // Wait until the storage nodes try large packets again.
        stage.wait(seconds(70)).await;
    }
}

async fn large_packets_share(stage: &Stage<'_>) {
    clean_links(stage).await;
    for queue_bytes in [300_000, 700_000] {
        stage.set_link(AllStorage, Link { bandwidth: 20_000_000, queue_bytes, ..Link::default() }).await;
        stage.expect_fair_shares(mib(160), seconds(6)).await;
    }
}

async fn long_distance(stage: &Stage<'_>) {
    let link = Link { bandwidth: 312_500_000, queue_bytes: 8 << 20, ..distant() };
    for nodes in [User(1), AllStorage] {
        stage.set_link(nodes, link).await;
    }
    stage.expect_speed(mib(384), 100.0, 0).await;
}

async fn two_threads(stage: &Stage<'_>) {
    // Further threads matter when the link is not the limit.
    for nodes in [User(1), AllStorage] {
        stage.set_link(nodes, Link { bandwidth: 1_250_000_000, queue_bytes: 16 << 20, ..Link::default() }).await;
    }
    stage.expect_speed(mib(160), 90.0, mib(160) / 3).await;
}
