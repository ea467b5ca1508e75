//! Fuzzes the messages between clients and nodes, and the commands of the Raft log.

use dfs_core::model::refusal::Refusal;
use dfs_core::model::token::TokenSecret;
use dfs_core::model::{AbandonJournal, EndJournal};
use dfs_core::types::checksum::Digest;
use dfs_core::types::time::WallTime;
use dfs_core::wire::chunk::*;
use dfs_core::wire::journal::*;
use dfs_core::wire::membership::*;
use dfs_core::wire::metadata::*;
use dfs_core::wire::request::{BACKUPS, CHUNKS, MEMBERSHIP, NAMESPACE, NODE, REPLICAS};
use dfs_core::wire::{self, Request, Service};
use dfs_fuzz::{Input, Target};
use dfs_metadata::{Entry, Outcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;

/// The fuzz targets for one request and its reply.
struct Call {
    /// The service and method number that identify the request on the wire.
    number: (Service, u8),
    name: &'static str,
    targets: [Target; 2],
}

macro_rules! calls {
    ($($request:ty,)+) => {
        &[$(Call {
            number: (<$request>::SERVICE, <$request>::METHOD),
            name: stringify!($request),
            targets: [message::<$request>, message::<<$request as Request>::Reply>],
        }),+]
    };
}

const CALLS: &[Call] = include!("fuzz/calls.rs");

/// The fuzz targets for messages that are sent between a request and its reply, or instead of the
/// reply.
const OTHERS: [Target; 5] = [
    message::<Refusal>,
    message::<WriteAnswer>,
    message::<WriteTrailer>,
    message::<ReadTrailer>,
    message::<Digest>,
];

/// Fuzzes the decoder of `T`, and returns true if the input was a valid message.
fn message<T: Serialize + DeserializeOwned>(input: &mut Input<'_>) -> bool {
    dfs_fuzz::message(input, wire::decode::<T>).is_some()
}

#[test]
fn every_request_and_every_reply_is_fuzzed() {
    let tables = [NAMESPACE, MEMBERSHIP, CHUNKS, REPLICAS, NODE, BACKUPS];
    let fuzzed_methods: BTreeSet<_> = CALLS.iter().map(|call| call.number).collect();
    for table in tables {
        for row in table.rows {
            assert!(
                fuzzed_methods.contains(&(table.service, row.method)),
                "add {} to metadata/tests/fuzz/calls.rs",
                row.name
            );
        }
    }

    // Each fuzz target must decode at least one generated input, or fuzzing it tests little.
    let unreached_calls =
        CALLS.iter().filter(|call| !call.targets.into_iter().all(dfs_fuzz::accepts_any));
    assert_eq!(
        unreached_calls.map(|call| call.name).collect::<Vec<_>>(),
        [""; 0],
        "no input is a valid message"
    );
    assert!(OTHERS.into_iter().all(dfs_fuzz::accepts_any));
}

#[test]
fn messages_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let targets: Vec<Target> =
            CALLS.iter().flat_map(|call| call.targets).chain(OTHERS).collect();
        targets[input.below(targets.len())](input)
    });
}

#[test]
fn commands_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        if input.one_in(4) {
            return message::<Outcome>(input);
        }

        let Some(entry) = dfs_fuzz::message(input, wire::decode::<Entry>) else { return false };
        // These methods must not panic on any entry that can be decoded.
        let _ = (entry.to_string(), entry.check_size(), entry.request_digest());
        true
    });
}

/// No change to a session token gives another token that is accepted.
#[test]
fn session_tokens_survive_fuzzing() {
    const SECRET: TokenSecret = TokenSecret([7; 32]);
    dfs_fuzz::run!(|input| {
        let scope = KeyScope(vec![ScopeEntry::new("photos/2026/", Right::Read.into())]);
        let key = TemporaryKey {
            id: AccessKeyId::temporary(input.number().into()),
            parent: KeyParent::Key(AccessKeyId::from_random(1), input.number()),
            expires: WallTime(input.number()),
            scope: input.one_in(2).then_some(scope),
        };
        let original = SessionToken::issue(&SECRET, key).to_bytes();

        let mut bytes = original.clone();
        input.mutate(&mut bytes);
        let Some(token) = SessionToken::from_bytes(&bytes) else { return false };
        assert_eq!(token.is_authentic(&SECRET), bytes == original);
        true
    });
}
