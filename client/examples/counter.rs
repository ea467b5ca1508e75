//! Increments a counter in the file `counter`.
//!
//! Several instances of this program can run at once without losing an update.
//!
//! ```sh
//! dfs-cli cluster up -d
//! cargo run -p dfs-client --example counter -- ~/.local/state/dfs/cluster
//! ```

use dfs_client::{Client, ClientError, DownloadRequest, ErrorKind, FileName};
use std::error::Error;
use std::time::Duration;

const NAME: &str = "counter";
const TRIES_MAX: u32 = 10;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = std::env::args_os().nth(1).ok_or("usage: counter CLUSTER")?;
    let client = Client::connect(cluster).await?;

    let outcome = increment(&client).await;
    client.close().await;

    println!("{}", outcome?);
    Ok(())
}

/// Adds one to the counter with compare-and-swap, and returns the new value.
pub async fn increment(client: &Client) -> Result<u64, Box<dyn Error>> {
    // Create the counter unless it exists.
    match client.put(NAME, &b"0"[..]).await {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error.into()),
        _ => {}
    }

    for attempt in 0..TRIES_MAX {
        // `file` names one revision. The read returns that revision, and the write fails if there
        // is a newer one.
        let file = client.tree().stat(FileName::new(NAME)?).await?;
        let bytes = client.download(&file, &DownloadRequest::default())?.read_all().await?;
        let next = str::from_utf8(&bytes)?.parse::<u64>()? + 1;

        match client.overwrite(&file, 0, next.to_string().as_bytes()).await {
            Ok(_) => return Ok(next),
            Err(ClientError::Replaced { .. }) => {
                tokio::time::sleep(Duration::from_millis(10 << attempt)).await
            }
            // After a timeout, the write may have taken effect. A retry could then count twice.
            Err(error) => return Err(error.into()),
        }
    }

    Err("other programs keep changing the counter".into())
}
