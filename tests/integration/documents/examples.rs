//! Runs the examples of the client library.

#[path = "../../../client/examples/counter.rs"]
#[allow(dead_code, reason = "the test replaces `main`")]
mod counter;
#[path = "../../../client/examples/files.rs"]
#[allow(dead_code, reason = "the test replaces `main`")]
mod files;

use dfs_client::Client;
use dfs_tests::cluster::Cluster;

#[tokio::test]
async fn the_examples_of_the_client_library_work() {
    let cluster = Cluster::shared();
    let client = Client::connect(cluster.path()).await.unwrap();
    files::use_files(&client).await.unwrap();

    // Two concurrent increments must return 1 and 2, in either order.
    let counts =
        tokio::try_join!(counter::increment(&client), counter::increment(&client)).unwrap();
    assert!(matches!(counts, (1, 2) | (2, 1)), "{counts:?}");
    client.close().await;
}
