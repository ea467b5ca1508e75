//! Tests commands on unfinished files and on hard links, which S3 and backups could misread.

use dfs_client::{Client, ClientError, FileChange, FileName, StagedUpload};
use dfs_core::model::IfExists;
use dfs_core::wire::metadata::{Commit, CommitTarget, Expect};
use dfs_tests::cluster::{Cluster, add_user};

/// The truncation that a mount commits before its program writes.
struct Truncation(CommitTarget);

impl FileChange for Truncation {
    type Error = ClientError;

    fn error(error: ClientError) -> ClientError {
        error
    }

    async fn plan(&mut self) -> Result<Commit<()>, ClientError> {
        Ok(Commit { is_unfinished: true, ..Commit::whole(self.0.clone(), Expect::Any, 0) })
    }

    async fn stage(&mut self, _: &mut Commit<()>) -> Result<StagedUpload, ClientError> {
        Ok(StagedUpload::default())
    }

    fn discard_upload(&mut self, cause: ClientError) -> Result<(), ClientError> {
        Err(cause)
    }
}

fn name(text: &str) -> FileName {
    text.parse().unwrap()
}

#[tokio::test]
async fn no_command_takes_an_unfinished_file_for_an_object() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>());
    add_user(&cluster, "half-writer");
    run("s3 bucket create half-written --owner half-writer").succeeds();
    cluster.put("half-written/d/k", b"old");

    let client = Client::connect(cluster.path()).await.unwrap();
    let inode = client.tree().stat(name("half-written/d/k")).await.unwrap().inode;
    client.writer().write(&mut Truncation(CommitTarget::Inode(inode))).await.unwrap();

    assert!(run("stat half-written/d/k").succeeds().stdout.contains("unfinished"));
    run("cp half-written/d/k half-written/copy").fails(6, "is unfinished");
    run("mv half-written/d/k half-written/moved").fails(6, "is unfinished");
    run("purge half-written/d/k --yes").fails(6, "S3 still serves");
    assert!(run("cp -r half-written/d half-written/e").stderr.contains("is unfinished"));
    run("cp half-written/d/k half-written-outside").succeeds();

    run("snapshot create half-written s").succeeds();
    run("rm half-written/d/k").succeeds();
    let report = run("snapshot restore half-written s --yes --no-undo").succeeds().stderr;
    assert!(report.contains("half-written/d/k was unfinished"), "{report}");
}

#[tokio::test]
async fn adopt_and_diff_consider_every_name_of_a_file() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>());
    cluster.put("many-names/h1", b"1");

    let client = Client::connect(cluster.path()).await.unwrap();
    let inode = client.tree().stat(name("many-names/h1")).await.unwrap().inode;
    for link in ["many-names/h2", "many-names-outside"] {
        client.tree().link(inode, name(link), IfExists::Replace).await.unwrap();
    }

    add_user(&cluster, "adopter");
    run("s3 bucket adopt many-names --owner adopter").fails(6, "many-names/h1");

    // A user who cannot see the linked files does not pass the check.
    let client_file = add_user(&cluster, "blind-adopter");
    run("grant many-names --user blind-adopter --allow manage").succeeds();
    run(&format!("s3 bucket adopt many-names --cluster {}", client_file.display()))
        .fails(11, "cannot be checked for hard links");

    run("rm many-names-outside").succeeds();
    run("s3 bucket adopt many-names --owner adopter").succeeds();

    run("snapshot create many-names s").succeeds();
    client.writer().write(&mut Truncation(CommitTarget::Inode(inode))).await.unwrap();
    run("snapshot create many-names t").succeeds();
    for command in ["snapshot diff many-names s", "snapshot diff many-names s t"] {
        assert_eq!(run(command).succeeds().stdout, "M\th1\nM\th2\n");
    }
}

#[tokio::test]
async fn quota_and_grants_warn_of_an_earlier_hard_link_outside() {
    let cluster = Cluster::shared();
    let run = |line: &str| cluster.run(&line.split(' ').collect::<Vec<_>>()).succeeds().stderr;
    cluster.put("early-link/f", b"1");

    let client = Client::connect(cluster.path()).await.unwrap();
    let inode = client.tree().stat(name("early-link/f")).await.unwrap().inode;
    client.tree().link(inode, name("early-link-outside"), IfExists::Replace).await.unwrap();

    let report = run("quota early-link --bytes 1MiB");
    assert!(report.contains("outside early-link; the first is early-link/f"), "{report}");
    let report = run("grants early-link/f");
    assert!(report.contains("2 hard links") && !report.contains("no grant applies"), "{report}");

    run("rm early-link-outside");
    for command in ["quota early-link --bytes 2MiB", "grants early-link/f"] {
        assert!(!run(command).contains("hard links"), "{command}");
    }
}
