//! Snapshots cost about as much as the log, and the log stays about as large as the state.

use super::*;

#[tokio::test]
async fn writing_snapshots_costs_no_more_than_writing_the_log() {
    /// Number of entries after which openraft asks for a snapshot.
    const ENTRIES: usize = 50;
    let directory = tempfile::tempdir().unwrap();
    let world = World::production("test");
    let disk: Arc<dyn Disk> = Arc::new(DirectoryDisk::open(directory.path()).unwrap());
    let open = || StateMachine::open(&world.scope, disk.clone(), Arc::new(MemoryStores::default()), Default::default());
    let mut machine = open().await.unwrap();
    let (mut written, mut snapshots, mut since, mut last) = (0, 0, 0, 0);
    for part in entries().chunks(ENTRIES) {
        let before = machine.summary().borrow().log_bytes;
        apply_all(&mut machine, part.to_vec()).await;
        let added = machine.summary().borrow().log_bytes - before;
        since += added;
        if let Some(mut builder) = machine.try_create_snapshot_builder(false).await {
            last = builder.build_snapshot().await.unwrap().snapshot.length;
            (written, snapshots, since) = (written + last, snapshots + 1, 0);
        }
        assert!(since <= last + added, "{since} bytes of log since a snapshot of {last} bytes");
    }
    let log = machine.summary().borrow().log_bytes;
    assert!(written <= 2 * log, "{written} bytes of snapshots for {log} bytes of log");
    assert!((4..20).contains(&snapshots), "{snapshots} snapshots");
    // The position in the log survives a restart and an installation, so neither causes a snapshot.
    let snapshot = machine.get_current_snapshot().await.unwrap().unwrap();
    let mut member = open().await.unwrap();
    member.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert!(member.try_create_snapshot_builder(false).await.is_none());
    assert!(member.try_create_snapshot_builder(true).await.is_some());
}
