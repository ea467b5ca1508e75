//! Tests that snapshots write about as many bytes as the log, and keep the log short.

use super::*;

#[tokio::test]
async fn writing_snapshots_costs_no_more_than_writing_the_log() {
    /// Number of entries after which openraft asks for a snapshot.
    const ENTRIES: usize = 50;
    let directory = tempfile::tempdir().unwrap();
    let world = World::production("test");
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let open = || {
        StateMachine::open(
            &world.scope,
            disk.clone(),
            Arc::new(MemoryStores::default()),
            Default::default(),
        )
    };
    let mut machine = open().await.unwrap();

    let mut total_snapshot_bytes = 0;
    let mut snapshots = 0;
    let mut log_bytes_since = 0;
    let mut last_snapshot_bytes = 0;
    let force = false;

    for part in entries().chunks(ENTRIES) {
        let log_bytes_before = machine.summary().borrow().log_bytes;
        apply_all(&mut machine, part.to_vec()).await;
        let new_log_bytes = machine.summary().borrow().log_bytes - log_bytes_before;
        log_bytes_since += new_log_bytes;

        if let Some(mut builder) = machine.try_create_snapshot_builder(force).await {
            last_snapshot_bytes = builder.build_snapshot().await.unwrap().snapshot.length;
            total_snapshot_bytes += last_snapshot_bytes;
            snapshots += 1;
            log_bytes_since = 0;
        }
        assert!(
            log_bytes_since <= last_snapshot_bytes + new_log_bytes,
            "{log_bytes_since} bytes of log since a snapshot of {last_snapshot_bytes} bytes"
        );
    }

    let total_log_bytes = machine.summary().borrow().log_bytes;
    assert!(
        total_snapshot_bytes <= 2 * total_log_bytes,
        "{total_snapshot_bytes} bytes of snapshots for {total_log_bytes} bytes of log"
    );
    assert!((4..20).contains(&snapshots), "{snapshots} snapshots");

    // A snapshot records how many bytes of log it covers. After installing it, a member therefore
    // builds another one only if forced to.
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let mut member = open().await.unwrap();
    member.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert!(member.try_create_snapshot_builder(false).await.is_none());
    assert!(member.try_create_snapshot_builder(true).await.is_some());
}
