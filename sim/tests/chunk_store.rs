//! Tests the chunk store on simulated disks, including that finished chunks survive power cuts.

#![cfg(simulator)]

#[allow(dead_code, reason = "the tests of `dfs-engine` use the rest")]
#[path = "../../engine/tests/conformance/chunk_store.rs"]
mod conformance;

use conformance::{InitialData, Place};
use dfs_core::types::id::Epoch;
use dfs_sim::world::disk::{Crash, SimDisk};
use dfs_sim::world::key_value::ModelStores;
use dfs_sim::world::offload::{SimOffload, WorkDelays};
use dfs_sim::world::random::{Seed, SeededEntropy};
use dfs_transport::world::{Entropy, Scope};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// How many chunks the writers try to store before each power cut.
const CHUNKS: u64 = 24;

/// A store's disk and index, and the seed of their faults.
struct Site {
    seed: Seed,
    disk: SimDisk,
    stores: ModelStores,
    is_encrypted: bool,
}

impl Site {
    fn new(seed: Seed) -> Site {
        Site {
            seed,
            disk: SimDisk::new(Seed::new(0)),
            stores: ModelStores::default(),
            is_encrypted: false,
        }
    }

    /// Returns the resources for opening the store, as a newly started process would get them.
    fn place(&self) -> Place {
        let offload = SimOffload::new(self.seed.fork("work"), WorkDelays::default());
        Place {
            scope: Scope::new("store", Arc::new(offload)),
            disk: self.disk.mount(),
            index: self.stores.mount().open("chunks").expect("the index is not open yet"),
            entropy: Entropy::new(SeededEntropy::new(
                self.seed.fork("entropy"),
                Default::default(),
            )),
            is_encrypted: self.is_encrypted,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_chunk_store_conforms_on_simulated_disks() {
    let mut site = Site::new(Seed::new(1));
    conformance::run(move |wanted| {
        match wanted {
            InitialData::Fresh => site = Site::new(Seed::new(1)),
            InitialData::Same => {}
            InitialData::WithoutIndex => site.stores = ModelStores::default(),
        }
        site.place()
    })
    .await;
}

/// Writes chunks concurrently until a power cut. Returns the numbers of the finished chunks.
async fn write_until_the_power_is_cut(seed: Seed, site: &Site, first_chunk: u64) -> Vec<u64> {
    const WRITERS: u64 = 6;

    let mut random = seed.random();
    let place = site.place();
    let scope = place.scope.clone();
    let store = conformance::open(place).await;

    let finished_chunks: Arc<Mutex<Vec<u64>>> = Arc::default();
    for writer in 0..WRITERS {
        let store = store.clone();
        let finished_chunks = finished_chunks.clone();
        scope.spawn_request(async move {
            for number in (first_chunk + writer..first_chunk + CHUNKS).step_by(WRITERS as usize) {
                let bytes = conformance::content(number, length(number));
                conformance::put(&store, conformance::chunk(number), Epoch(1), &bytes)
                    .await
                    .unwrap();
                finished_chunks.lock().push(number);
            }
        });
    }

    tokio::time::sleep(Duration::from_millis(random.within(1..=60))).await;
    site.disk.crash(Crash::Power, &mut random);
    site.stores.crash(Crash::Power, &mut random);
    scope.kill();
    drop(store);

    tokio::time::sleep(Duration::from_millis(100)).await;
    std::mem::take(&mut *finished_chunks.lock())
}

/// Returns a chunk's length, which varies with its number from 1 to 400,000 bytes.
fn length(number: u64) -> u32 {
    (number as u32 * 37_813) % 400_000 + 1
}

#[tokio::test(start_paused = true)]
async fn finished_chunks_survive_power_cuts() {
    const CUTS: u64 = 3;
    let mut survivor_count = 0;
    let mut loss_count = 0;

    for number in 0..20 {
        let seed = Seed::new(number);
        let site = Site { is_encrypted: number % 2 == 1, ..Site::new(seed) };
        let mut finished_chunks = Vec::new();
        for cut in 0..CUTS {
            finished_chunks.extend(
                write_until_the_power_is_cut(seed.fork(&format!("cut {cut}")), &site, cut * 100)
                    .await,
            );

            // Check the chunks of all rounds so far. Only unfinished chunks may be missing.
            let store = conformance::open(site.place()).await;
            for chunk in (0..=cut).flat_map(|cut| cut * 100..cut * 100 + CHUNKS) {
                match conformance::get(&store, conformance::chunk(chunk), Epoch(1)).await {
                    Ok(bytes) => assert!(
                        bytes == conformance::content(chunk, length(chunk)),
                        "seed {number}: {chunk}"
                    ),
                    Err(error) => {
                        assert!(
                            !finished_chunks.contains(&chunk),
                            "seed {number}: finished chunk {chunk} is lost: {error}"
                        );
                        loss_count += 1;
                    }
                }
            }
            store.close().await;
        }
        survivor_count += finished_chunks.len();
    }

    assert!(
        survivor_count > 0 && loss_count > 0,
        "{survivor_count} survived, {loss_count} were lost"
    );
}
