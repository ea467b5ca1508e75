use super::*;
use dfs_client::failure::FailureKind;
use dfs_machine::Notes;
use std::process::Command;

fn launcher(world: &World, directory: &Path) -> Launcher {
    let program = Program { build: Default::default(), notes: Notes(|_| ()) };
    Launcher::new(world, &directory.join("cluster"), Lifetime::Independent, program).unwrap()
}

/// Creates a cluster, and starts a `sleep` process in place of its first node.
fn start_one(launcher: &Launcher) -> NodeName {
    launcher.layout.create().unwrap();
    let name =
        launcher.create_record(Shape::new(1, 1).unwrap()).unwrap().shape.names().next().unwrap();
    std::fs::create_dir_all(launcher.layout.node(name)).unwrap();

    let mut command = Command::new("sh");
    let child = dfs_machine::local::spawn(
        command.args(["-c", "exec sleep 600"]),
        &launcher.layout.node(name),
        std::process::Stdio::null(),
    );
    launcher.services.lock().push(child.unwrap());
    name
}

fn shape(metadata: Option<u16>, storage: Option<u16>) -> RequestedShape {
    RequestedShape { metadata, storage, gateways: Some(0), hosts: None, is_encrypted: false }
}

#[tokio::test]
async fn a_node_is_killed_and_its_pid_forgotten() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let launcher = launcher(&world, directory.path());
    let name = start_one(&launcher);

    // The cluster has two nodes, and only the first was started.
    let nodes = launcher.nodes().unwrap();
    assert_eq!(nodes.len(), 2);
    assert!(nodes[0].pid.is_some() && nodes[1].pid.is_none());

    launcher.kill(name).await.unwrap();
    assert!(launcher.running_nodes().unwrap().is_empty());
    assert_eq!(launcher.failure_of(name), None);

    let failure = launcher.kill(name).await.unwrap_err();
    assert!(
        failure.kind == FailureKind::NotFound && failure.message.contains("is not running"),
        "{failure}"
    );

    let failure = launcher.kill("storage-9".parse().unwrap()).await.unwrap_err();
    assert!(
        failure.kind == FailureKind::NotFound
            && failure.message.contains("there is no node storage-9"),
        "{failure}"
    );
}

#[tokio::test]
async fn another_launcher_stops_what_one_has_started() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let first = launcher(&world, directory.path());
    let name = start_one(&first);

    let second = launcher(&world, directory.path());
    assert_eq!(second.down().await.unwrap(), [name]);
    assert!(first.running(name).is_none());

    // `down` and `purge` return the nodes that they stopped. `purge` also deletes the cluster.
    assert_eq!(second.purge().await.unwrap(), []);
    assert!(!directory.path().join("cluster").exists());
    assert_eq!(second.purge().await.unwrap_err().kind, FailureKind::NotFound);
}

/// `up` refuses node counts that are invalid or differ from those of the existing cluster.
#[tokio::test]
async fn another_shape_than_the_directorys_is_refused() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let launcher = launcher(&world, directory.path());

    // `shape` takes the numbers of metadata nodes and storage nodes.
    assert_eq!(launcher.up(shape(Some(2), None)).await.unwrap_err().kind, FailureKind::Usage);
    assert!(!directory.path().join("cluster").exists());

    // The existing cluster has one metadata node and two storage nodes.
    launcher.layout.create().unwrap();
    launcher.create_record(Shape::new(1, 2).unwrap()).unwrap();
    let failure = launcher.up(shape(Some(3), None)).await.unwrap_err();
    assert!(failure.hint.is_some_and(|hint| hint.to_string().contains("use -m 1 -s 2")));
    assert_eq!(launcher.up(shape(Some(1), Some(0))).await.unwrap_err().kind, FailureKind::Usage);
}

#[tokio::test]
async fn a_directory_with_something_else_in_it_is_left_alone() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let launcher = launcher(&world, directory.path());
    launcher.layout.create().unwrap();
    let file = directory.path().join("cluster/thesis.tex");
    std::fs::write(&file, "precious").unwrap();

    assert_eq!(launcher.up(shape(None, None)).await.unwrap_err().kind, FailureKind::AlreadyExists);
    assert_eq!(launcher.purge().await.unwrap_err().kind, FailureKind::NotFound);

    // Deleting a cluster in this directory also keeps the user's file.
    launcher.record().unwrap_err();
    std::fs::remove_file(launcher.layout.lock()).unwrap();
    let shape = Shape::new(1, 1).unwrap();
    let record = ClusterRecord {
        shape,
        ports: shape.names().zip(20_001..).collect(),
        console: 20_000,
        cluster: None,
    };
    record.write(&launcher.layout.record()).unwrap();

    launcher.purge().await.unwrap();
    assert_eq!(std::fs::read_to_string(&file).unwrap(), "precious");
}

#[tokio::test]
async fn destroying_ends_everything_at_once() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let launcher = launcher(&world, directory.path());
    let name = start_one(&launcher);
    let process = launcher.running(name).unwrap();

    launcher.destroy();
    assert!(!process.is_running());
    assert!(!directory.path().join("cluster").exists());
}

#[tokio::test]
#[allow(clippy::disallowed_methods, reason = "it stands for the process of the node")]
async fn the_port_of_the_first_node_is_free_as_soon_as_the_cluster_is_founded() {
    let world = World::production("test");
    let directory = tempfile::tempdir().unwrap();
    let launcher = launcher(&world, directory.path());
    launcher.layout.create().unwrap();
    let record = launcher.create_record(Shape::new(1, 1).unwrap()).unwrap();
    let hosts = launcher.prepare(&record).await.unwrap();
    let client = launcher.client(ready::client_settings()).unwrap();

    // The only storage node joins with the first metadata node, so this starts no process.
    hosts.enrol(&client, &mut Starts::new()).await.unwrap();
    std::net::UdpSocket::bind(&record.metadata_addresses()[0]).unwrap();
}
