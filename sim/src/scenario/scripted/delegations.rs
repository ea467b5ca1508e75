//! Scenarios about delegations: `delegation-*` by default, and `write-back-*` with write-back.
//!
//! The holder's mount is alone on its machine. `docs/internals/testing.md` has an
//! overview.

mod coherence;
mod faults;
mod finishing;
mod limits;
mod neighbours;
mod queue;
mod revocation;

use super::{ScriptedScenario, Stage, milliseconds, scripted, seconds};
use crate::cluster::fault::FaultKind::Unplug;
use crate::scenario::stage::delegation::rival::store_directory;
use crate::scenario::stage::{HOLDER_USER, Nodes};
use crate::workload::mount::{Access, Call, Descriptor, Program};
use dfs_core::wire::metadata::DelegationMode::{self, NewFiles, WriteBack};
use std::time::Duration;

const HOLDER: Nodes = Nodes::User(HOLDER_USER as u64);
/// The file that [`defer_file`] creates.
const DEFERRED: Descriptor = 1;
/// The content of that file.
const NEW: &str = "new";
/// The longest time of a step that waits for no expiry or revocation.
const PROMPTLY: Duration = seconds(2);

pub(super) fn all() -> Vec<ScriptedScenario> {
    let scenarios = [
        coherence::all(),
        faults::all(),
        finishing::all(),
        limits::all(),
        neighbours::all(),
        queue::all(),
        revocation::all(),
    ];
    scenarios.into_iter().flatten().map(ScriptedScenario::with_tenants).collect()
}

/// Creates two scenarios from one script: the first for the default, the second for write-back.
fn in_both_modes(
    names: [&'static str; 2],
    metadata: u64,
    script: impl AsyncFn(&Stage<'_>, DelegationMode) + Copy + 'static,
    sentence: &'static str,
) -> [ScriptedScenario; 2] {
    [(names[0], NewFiles), (names[1], WriteBack)].map(|(name, mode)| {
        scripted(name, metadata, 3, async move |stage: &Stage<'_>| script(stage, mode).await)
            .shows(sentence)
    })
}

/// Creates `/d1` and `/d2`, and returns a program in the holder's mount and one in a peer's.
async fn start<'s>(stage: &Stage<'s>, mode: DelegationMode) -> [Program<'s>; 2] {
    stage.admit_holder().await;
    store_directory(stage, "/d1").await;
    store_directory(stage, "/d2").await;

    let holder = stage.by_user(HOLDER_USER).mount_in_mode(Some(mode)).await;
    [holder, stage.by_user(2).mount_in_mode(Some(mode)).await]
}

/// Writes a new file as far as the mode defers it, and requires that it is queued.
///
/// With write-back the file is closed. By default it stays open until the calls of [`finish`].
async fn defer_file<'s>(
    stage: &Stage<'s>,
    program: &mut Program<'s>,
    mode: DelegationMode,
    path: &str,
) {
    let mut calls = vec![Call::Write(DEFERRED, 0, NEW.into())];
    match mode {
        NewFiles => stage.defer_creation(program, DEFERRED, path).await,
        WriteBack => {
            calls.insert(0, create(DEFERRED, path));
            calls.push(Call::Close(DEFERRED));
        }
    }

    stage.execute_all(program, calls).await;
    stage.expect_queued(program, 1..).await;
}

/// Returns the calls that remain after [`defer_file`].
fn finish(mode: DelegationMode) -> Vec<Call> {
    match mode {
        NewFiles => vec![Call::Close(DEFERRED)],
        WriteBack => Vec::new(),
    }
}

/// Cuts the holder off for a moment, so that `steps` reach the leader before its queue does.
async fn overtake_queue(stage: &Stage<'_>, steps: impl Future<Output = ()>) {
    stage.inject(Unplug, HOLDER).await;
    let reconnect = async {
        stage.wait(milliseconds(150)).await;
        stage.recover(HOLDER).await;
    };
    tokio::join!(biased; steps, reconnect);
}

fn create(descriptor: Descriptor, path: &str) -> Call {
    Call::Open(descriptor, path.into(), Access::EXCLUSIVE)
}

fn read(path: &str) -> Call {
    Call::ReadFile(path.into())
}

fn write(path: &str, text: &'static str) -> Call {
    Call::WriteFile(path.into(), text.into())
}

fn rename(from: &str, to: &str) -> Call {
    Call::Rename(from.into(), to.into())
}
