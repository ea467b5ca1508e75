//! Tests of deleting and restoring trees.

use crate::fake::Cluster;
use crate::finding::{download, named, upload};
use dfs_client::{
    Client, ClientError, EarlierOperation, OperationId, Replace, Restoration, RestoreScope,
    TrashGap, WallTime,
};
use dfs_core::limit::DELETED_DIRECTORIES_MAX;
use dfs_core::model::{IfExists, NameMatch};
use dfs_core::wire::metadata::{FileAttributes, ListDeleted, ListEntry};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

/// Creates the directories `p/` and `p/sub/`, and one file with a hard link in each.
async fn create_tree(client: &Client) {
    for (name, mode) in [("p", 0o750), ("p/sub", 0o1777)] {
        let attributes = FileAttributes { mode: Some(mode.into()), ..WallTime(1).into() };
        client.tree().make_directory(named(name), attributes).await.unwrap();
    }

    let file = upload(client, "p/app.db", 10).await.unwrap();
    client.tree().link(file.inode, named("p/sub/link"), IfExists::Fail).await.unwrap();
}

async fn entries(client: &Client, prefix: &str) -> Vec<ListEntry> {
    let mut listing = client.tree().list(prefix);
    let mut entries = Vec::new();
    while let Some(entry) = listing.next_entry().await.unwrap() {
        entries.push(entry);
    }
    entries
}

fn attributes(entry: &ListEntry) -> FileAttributes {
    match entry {
        ListEntry::File(file) => file.attributes,
        ListEntry::Directory(directory) => directory.attributes,
    }
}

async fn delete(client: &Client, prefix: &str) {
    let removal =
        client.tree().delete_all(prefix, |entry, error| panic!("{}: {error}", entry.text())).await;
    assert!(removal.stopped.is_none());
}

/// Restores the deleted entries below `p/`. Panics on any failure.
async fn restore(client: &Client, scope: RestoreScope) -> Restoration {
    let restoration = client
        .tree()
        .trash()
        .restore_all("p/", scope, |entry, error| panic!("{}: {error}", entry.text()))
        .await;
    assert!(restoration.stopped.is_none(), "{restoration:?}");
    restoration
}

#[tokio::test]
async fn the_last_operation_is_undone_with_its_directories_and_links() {
    let cluster = Cluster::start();
    let client = cluster.client();
    create_tree(&client).await;

    // Delete a file in an earlier operation, which must not be undone.
    upload(&client, "p/app.db-journal", 1).await.unwrap();
    client.tree().delete(named("p/app.db-journal"), None).await.unwrap();
    cluster.metadata.pass_time(MINUTE);

    let before = entries(&client, "p/").await;
    delete(&client, "p/").await;
    assert_eq!(entries(&client, "").await, []);
    let request = ListDeleted { prefix: "p/".into(), whole_name: true, after: None, limit: 1 };
    let trash = client.tree().list_deleted_page(&request).await.unwrap().files;
    let attributes_in_trash = attributes(&trash[0].entry);

    let restoration = restore(&client, RestoreScope::LastOperation).await;
    assert_eq!((restoration.files, restoration.directories, restoration.blocked), (2, 2, 0));
    assert_eq!(restoration.earlier, [EarlierOperation { age: MINUTE, items: 1 }]);

    let after = entries(&client, "p/").await;
    let identity = |entry: &ListEntry| (entry.text(), entry.inode(), attributes(entry).mode);
    assert_eq!(
        after.iter().map(identity).collect::<Vec<_>>(),
        before.iter().map(identity).collect::<Vec<_>>()
    );
    assert_eq!(
        attributes(&after[0]),
        attributes_in_trash,
        "restoring its entries does not change the time of a directory"
    );
    assert_eq!(client.tree().stat(named("p/app.db")).await.unwrap().links, 2);
}

#[tokio::test]
async fn a_file_is_not_restored_without_its_private_directory() {
    let cluster = Cluster::start();
    let client = cluster.client();
    create_tree(&client).await;
    delete(&client, "p/").await;
    client.tree().trash().purge("p/", NameMatch::Whole).await.unwrap();

    let name = named("p/app.db");
    let result = client.tree().trash().restore(&name, name.clone(), Replace::Never).await;
    assert!(matches!(result, Err(ClientError::PrivateDirectoryGone { .. })), "{result:?}");
}

#[tokio::test]
async fn only_a_restore_that_reaches_an_expired_file_reports_a_gap() {
    let cluster = Cluster::start();
    let client = cluster.client();
    for name in ["p/expired", "p/last", "p/later"] {
        upload(&client, name, 1).await.unwrap();
    }

    // Use a new client after each jump, because the leader refuses requests from long ago.
    for name in ["p/expired", "p/last"] {
        let client = cluster.client();
        client.tree().in_operation(OperationId(1)).delete(named(name), None).await.unwrap();
        cluster.metadata.pass_time(12 * 60 * MINUTE);
    }
    let client = cluster.client();
    client.tree().delete(named("p/later"), None).await.unwrap();

    for gap in [None, Some(TrashGap::Partial)] {
        let restoration = restore(&client, RestoreScope::LastOperation).await;
        assert_eq!((restoration.files, restoration.gap), (1, gap));
    }
}

#[tokio::test]
async fn a_tree_with_more_directories_than_a_client_remembers_is_deleted_and_restored() {
    let cluster = Cluster::start();
    let client = cluster.client();
    create_tree(&client).await;
    let attributes_of_all = FileAttributes { mode: Some(0o700.into()), ..WallTime(1).into() };
    for number in 0..=DELETED_DIRECTORIES_MAX / 2 {
        for name in [format!("p/{number}"), format!("p/{number}/inner")] {
            client.tree().make_directory(named(&name), attributes_of_all).await.unwrap();
        }
        upload(&client, &format!("p/{number}/last"), 0).await.unwrap();
    }

    let identities = async || -> Vec<_> {
        entries(&client, "")
            .await
            .iter()
            .map(|entry| (entry.text(), entry.inode(), attributes(entry).mode))
            .collect()
    };
    let before = identities().await;

    delete(&client, "p/").await;
    assert_eq!(identities().await, []);

    restore(&client, RestoreScope::LastOperation).await;
    assert_eq!(identities().await, before);
}

/// A restore by age brings back the newest deleted file of each name, unless that name is in use.
#[tokio::test]
async fn a_time_selects_several_operations_and_the_last_deletion_of_each_name() {
    let cluster = Cluster::start();
    let client = cluster.client();

    let three_minutes_ago = cluster.metadata.date().plus(MINUTE);

    // Delete the files 4, 3, 2 and 1 minutes ago. Their lengths tell them apart.
    for (name, length) in [("p/old", 1), ("p/twice", 2), ("p/twice", 3), ("p/taken", 4)] {
        upload(&client, name, length).await.unwrap();
        client.tree().delete(named(name), None).await.unwrap();
        cluster.metadata.pass_time(MINUTE);
    }
    upload(&client, "p/taken", 5).await.unwrap();

    // Only the second `p/twice` (3 bytes) returns: `p/taken` exists, and `p/old` is too old.
    let restoration = restore(&client, RestoreScope::Since(three_minutes_ago)).await;
    assert_eq!((restoration.files, restoration.bytes, restoration.blocked), (1, 3, 1));
    assert_eq!(restoration.earlier, [EarlierOperation { age: 4 * MINUTE, items: 1 }]);
}

#[tokio::test]
async fn neither_a_stall_nor_the_clients_clock_moves_the_cutoff() {
    for scope in [RestoreScope::Since, RestoreScope::AsOf] {
        let cluster = Cluster::start();
        let client = cluster.client();
        upload(&client, "p/earlier", 1).await.unwrap();
        upload(&client, "p/later", 2).await.unwrap();

        // Delete one file a minute before the cutoff, and the other a minute after it.
        let cutoff = cluster.metadata.date().plus(MINUTE);
        client.tree().delete(named("p/earlier"), None).await.unwrap();
        cluster.metadata.pass_time(2 * MINUTE);
        client.tree().delete(named("p/later"), None).await.unwrap();

        cluster.metadata.stall_trash_page(5 * MINUTE);
        let restoration = restore(&client, scope(cutoff)).await;
        assert_eq!((restoration.files, restoration.bytes), (1, 2), "{restoration:?}");
    }
}

#[tokio::test]
async fn files_return_into_a_directory_that_was_created_again() {
    let cluster = Cluster::start();
    let client = cluster.client();
    create_tree(&client).await;
    delete(&client, "p/").await;
    let private = FileAttributes { mode: Some(0o700.into()), ..WallTime(2).into() };
    let new_directory = client.tree().make_directory(named("p"), private).await.unwrap();

    // Both files and `p/sub/` are restored. The new `p/` stays in place of the deleted one.
    let restoration = restore(&client, RestoreScope::LastOperation).await;
    assert_eq!((restoration.files, restoration.directories, restoration.blocked), (2, 1, 0));
    assert_eq!(entries(&client, "p/").await[0].inode(), new_directory.inode);
}

#[tokio::test]
async fn a_replaced_file_is_restored_with_its_inode() {
    let cluster = Cluster::start();
    let client = cluster.client();
    let old = client.put("file", &b"old"[..]).await.unwrap();
    client.put("other", &b"new"[..]).await.unwrap();

    client.tree().copy(named("other"), named("file"), Replace::Any).await.unwrap();
    assert_eq!(download(&client, "file").await.unwrap(), b"new");

    // The name is in use, so restoring the old file works only if it may replace the new one.
    client.tree().trash().restore(&named("file"), named("file"), Replace::Never).await.unwrap_err();
    assert_eq!(
        client
            .tree()
            .trash()
            .restore(&named("file"), named("file"), Replace::Any)
            .await
            .unwrap()
            .inode,
        old.inode
    );
    assert_eq!(download(&client, "file").await.unwrap(), b"old");
}

#[tokio::test]
async fn restores_in_flight_finish_after_the_listing_fails() {
    let cluster = Cluster::start();
    let client = cluster.client();
    for name in ["p/a", "p/b", "p/c"] {
        upload(&client, name, 1).await.unwrap();
    }
    let cutoff = cluster.metadata.date().plus(4 * MINUTE);
    cluster.metadata.pass_time(5 * MINUTE);
    delete(&client, "p/").await;

    // Refuse the second page of the second listing, which may have older items of `p/b`.
    cluster.metadata.refuse_trash_page_after(1);
    let restoration =
        client.tree().trash().restore_all("p/", RestoreScope::AsOf(cutoff), |_, _| {}).await;

    assert!(restoration.stopped.is_some());
    assert_eq!(restoration.files, 1, "{restoration:?}");
    client.tree().stat(named("p/a")).await.unwrap();
}
