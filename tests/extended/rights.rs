//! Guarantees 140 to 143: users, groups and grants, as the command line shows them.

mod old_bytes;
mod requests;

use dfs_tests::cluster::{Cluster, bytes};

/// Tests guarantee 141.
///
/// A writer's token covers a whole blob, including overwritten bytes. So a copy that other users can
/// read must not share such a blob.
#[tokio::test]
async fn a_copy_to_other_grants_does_not_share_overwritten_bytes() {
    let cluster = Cluster::shared();
    let mut content = bytes(100_000, 1);
    cluster.put("cut/private/file", &content);
    cluster.run(&["mkdir", "cut/public"]).succeeds();
    cluster.run(&["grant", "cut/public", "--user", "cut-reader", "--allow", "read"]).succeeds();

    let client = dfs_client::Client::connect(cluster.path()).await.unwrap();
    let name = |text| dfs_client::FileName::new(text).unwrap();
    let original = client.tree().stat(name("cut/private/file")).await.unwrap();
    let edited_file = client.overwrite(&original, 500, &b"xxxxxx"[..]).await.unwrap();
    content[500..506].fill(b'x');

    // A copy in the same directory shares the original's blob, but one in `public` does not.
    for (copy_name, is_shared) in [("cut/private/copy", true), ("cut/public/copy", false)] {
        let copy = client
            .tree()
            .copy_revision(&edited_file, name(copy_name), dfs_client::Replace::Never)
            .await
            .unwrap();
        let extents = client.tree().extents(copy.revision()).await.unwrap();
        assert_eq!(extents.iter().any(|extent| Some(extent.blob) == original.blob), is_shared);
        assert!(
            client.get(copy_name).await.unwrap() == content
                && copy.attributes == edited_file.attributes
        );
    }
}

/// Tests guarantee 143.
///
/// The event log records a change exactly once, even if the leader is killed right after it.
#[test]
fn the_event_of_a_change_survives_the_leader_that_has_made_it() {
    let cluster = Cluster::start(3, 1);
    cluster.run(&["mkdir", "d"]).succeeds();

    for (line, event) in [
        ("grant d --group team --allow read", "local changed the access for group team on d"),
        ("quota d --files 7", "local changed the quota on d"),
    ] {
        let leader = cluster.leader();
        let process = cluster.process(&leader);
        cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds();
        rustix::process::kill_process(process, rustix::process::Signal::KILL).unwrap();

        let events = cluster.run(&["events"]).succeeds().stdout;
        let events = events.split_whitespace().collect::<Vec<_>>().join(" ");
        assert_eq!(events.matches(event).count(), 1, "{events}");
        cluster.launcher(&["restart", &leader]).succeeds();
    }
}
