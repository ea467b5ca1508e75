//! Stores, reads, lists, moves and deletes files below `example/`.
//!
//! ```sh
//! dfs-cli cluster up -d
//! cargo run -p dfs-client --example files -- ~/.local/state/dfs/cluster
//! ```

use dfs_client::{Client, FileName};
use std::error::Error;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = std::env::args_os().nth(1).ok_or("usage: files CLUSTER")?;
    let client = Client::connect(cluster).await?;

    let outcome = use_files(&client).await;
    client.close().await;
    outcome
}

/// Creates a file, works with it, and deletes it.
pub async fn use_files(client: &Client) -> Result<(), Box<dyn Error>> {
    // Each write is durable when it returns.
    client.put("example/draft", &b"hello"[..]).await?;
    client.append("example/draft", &b", world"[..]).await?;
    assert_eq!(client.get("example/draft").await?, b"hello, world");

    // A reader streams a range of any size, and checks each byte before it delivers it.
    let mut reader = client.read("example/draft", 7..).await?;
    let mut tail = Vec::new();
    tokio::io::copy(&mut reader, &mut tail).await?;
    assert_eq!(tail, b"world");

    // `Tree` has the operations on names.
    let greeting = FileName::new("example/greeting")?;
    client.tree().move_name(FileName::new("example/draft")?, greeting.clone()).await?;

    let mut listing = client.tree().list("example/");
    while let Some(file) = listing.next().await? {
        println!("{}: {} bytes", file.name, file.size);
    }

    client.tree().delete(greeting, None).await?;
    Ok(())
}
