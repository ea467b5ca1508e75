//! Scenarios about large packets, and about transfers over a long distance.

use super::{ScriptedScenario, Stage, mib, milliseconds, scripted, seconds};
use crate::scenario::stage::Nodes::{AllMetadata, AllStorage, User};
use crate::scenario::stage::Packets;
use crate::scenario::stage::packets::{
    compare_packets, degrade_link_during_transfers, expect_fair_shares, expect_speed, set_link,
};
use crate::world::network::Link;

pub(super) fn all() -> Vec<ScriptedScenario> {
    vec![
        scripted("large-packets", 1, 1, large_packets)
            .shows("A short and clean path gets large packets, even through a tunnel (22)."),
        scripted("large-packets-on-bad-links", 1, 1, large_packets_on_bad_links).shows(
            "Allowing large packets makes no transfer over a slow, long or lossy link slower (22).",
        ),
        scripted("large-packets-end", 1, 1, large_packets_end)
            .shows("Transfers fall back to ordinary packets when their path degrades (22)."),
        scripted("large-packets-end-between-nodes", 1, 3, large_packets_end_between_nodes).shows(
            "Storage nodes fall back to ordinary packets when the paths between them degrade (22).",
        ),
        scripted("large-packets-share", 1, 1, large_packets_share)
            .shows("At a bottleneck, large packets get about their share (22)."),
        scripted("long-distance", 1, 1, long_distance)
            .shows("One transfer reaches 100 MiB/s over a round trip of 80 ms (22)."),
        scripted("two-threads", 1, 1, two_threads)
            .shows("The chunks of one transfer are shared between two threads (22)."),
    ]
}

/// Returns a link that drops `loss_ppm` of every million packets.
fn lossy(loss_ppm: u32) -> Link {
    Link { loss_ppm, ..Link::default() }
}

/// Returns a link of 10 Mbit/s.
fn slow() -> Link {
    Link { bandwidth: 1_250_000, ..Link::default() }
}

/// Returns a link with a round-trip time of 80 ms.
fn distant() -> Link {
    Link { delay: milliseconds(40), ..Link::default() }
}

/// Returns a link with an MTU of 1280 bytes, of which the IP and UDP headers take 28.
fn tunnel() -> Link {
    Link { udp_payload_max: 1280 - 28, ..Link::default() }
}

/// Returns a link that drops all datagrams that are not QUIC packets.
fn firewall() -> Link {
    Link { passes_only_quic: true, ..Link::default() }
}

/// Turns off the packet loss that scenarios usually have.
async fn clean_links(stage: &Stage<'_>) {
    for nodes in [AllMetadata, AllStorage] {
        set_link(stage, nodes, Link::default()).await;
    }
}

/// Checks that transfers use large packets over fast links without loss.
async fn large_packets(stage: &Stage<'_>) {
    clean_links(stage).await;

    let duplicating = Link { duplicate_ppm: 20_000, ..Link::default() };
    for (name, link) in
        [("no fault", Link::default()), ("an MTU of 1280", tunnel()), ("repetitions", duplicating)]
    {
        set_link(stage, AllStorage, link).await;
        let rounds = 1;
        compare_packets(stage, name, mib(64), rounds, Packets::Large).await;
    }
}

/// Checks that transfers over bad links avoid large packets, and lose no speed by trying them.
async fn large_packets_on_bad_links(stage: &Stage<'_>) {
    clean_links(stage).await;

    // The file must be long enough for large packets, which would begin with the seventh chunk.
    for (name, link, rounds) in [
        ("10 Mbit/s", slow(), 1),
        ("80 ms", distant(), 1),
        ("1 % of loss", lossy(10_000), 2),
        ("5 % of loss", lossy(50_000), 1),
        ("reordering", Link { reorder_ppm: 10_000, ..Link::default() }, 2),
        ("a firewall", firewall(), 1),
    ] {
        set_link(stage, AllStorage, link).await;
        compare_packets(stage, name, mib(32), rounds, Packets::Small).await;
    }
}

/// Checks that transfers fall back to ordinary packets in time when their link degrades.
async fn large_packets_end(stage: &Stage<'_>) {
    clean_links(stage).await;

    // Each case is a link and a time limit in seconds. The firewall gets the longest limit: it
    // drops all large packets, so the node looks dead at first.
    let cases =
        [(lossy(10_000), 2), (lossy(50_000), 2), (slow(), 4), (tunnel(), 2), (firewall(), 7)];
    for (bad_link, limit_s) in cases {
        degrade_link_during_transfers(
            stage,
            AllStorage,
            Link::default(),
            bad_link,
            mib(52),
            seconds(limit_s),
        )
        .await;
    }
}

/// Checks the fallback to ordinary packets when three storage nodes forward chunks to each other.
async fn large_packets_end_between_nodes(stage: &Stage<'_>) {
    clean_links(stage).await;

    // Each link degrades during transfers of 72 MiB, which then have 7 s to fall back.
    for bad_link in [lossy(10_000), firewall()] {
        degrade_link_during_transfers(
            stage,
            AllStorage,
            Link::default(),
            bad_link,
            mib(72),
            seconds(7),
        )
        .await;

        // Wait until the storage nodes try large packets again.
        stage.wait(seconds(70)).await;
    }
}

/// Checks that uploads with large and with ordinary packets share a link of 160 Mbit/s fairly.
async fn large_packets_share(stage: &Stage<'_>) {
    clean_links(stage).await;

    // CUBIC is fair only on average over many losses. This queue overflows a few times a second.
    // One of 700 kB would take five seconds, and the shares would only show who started first.
    let link = Link { bandwidth: 20_000_000, queue_bytes: 150_000, ..Link::default() };
    set_link(stage, AllStorage, link).await;
    expect_fair_shares(stage, mib(320), seconds(16)).await;
}

/// Checks that transfers reach 100 MiB/s over a link of 2.5 Gbit/s with a round trip of 80 ms.
async fn long_distance(stage: &Stage<'_>) {
    let link = Link { bandwidth: 312_500_000, queue_bytes: 8 << 20, ..distant() };
    for nodes in [User(1), AllStorage] {
        set_link(stage, nodes, link).await;
    }

    let thread_bytes_min = 0;
    expect_speed(stage, mib(384), 100.0, thread_bytes_min).await;
}

/// Checks that a transfer reaches 90 MiB/s, and that each of two threads moves at least a third.
async fn two_threads(stage: &Stage<'_>) {
    // Use 10 Gbit/s, because a second thread only helps if the link is not the bottleneck.
    for nodes in [User(1), AllStorage] {
        set_link(
            stage,
            nodes,
            Link { bandwidth: 1_250_000_000, queue_bytes: 16 << 20, ..Link::default() },
        )
        .await;
    }

    expect_speed(stage, mib(160), 90.0, mib(160) / 3).await;
}
