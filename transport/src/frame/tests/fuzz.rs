//! Fuzzes the headers on a stream, and the hello of a connection.

use crate::frame::{FrameHeader, FrameKind, RequestHeader, encode_frame, encode_request};
use crate::hello::Hello;
use crate::identity::{PeerIdentity, TrustDomain};
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ClusterId, ClusterIdentity, History, Role};
use dfs_core::wire;

/// Returns the bytes of a stream with a request and a frame of each kind.
fn stream() -> Vec<u8> {
    let header = RequestHeader { service: 1, method: 2, version: 1, deadline_ms: 1000, length: 0 };
    let parts = [
        encode_request(header, &"request", 100),
        encode_frame(FrameKind::KeepAlive, &(), 100),
        encode_frame(FrameKind::Progress, &(), 100),
        encode_frame(FrameKind::Message, &"message", 100),
        encode_frame(FrameKind::Refusal, &Refusal::Unavailable, 100),
    ];
    parts.map(Result::unwrap).concat()
}

/// Decodes all headers of a stream, or returns `None` if the stream is malformed.
///
/// Asserts that each header encodes back to the same bytes.
fn read_stream(stream: &[u8]) -> Option<()> {
    let (bytes, remainder) = stream.split_first_chunk()?;
    let request = RequestHeader::decode(*bytes).ok()?;
    assert_eq!(request.encode(), *bytes);

    let mut frames = remainder.get(request.length as usize..)?;
    while !frames.is_empty() {
        let (bytes, remainder) = frames.split_first_chunk()?;
        let frame = FrameHeader::decode(*bytes).ok()?;
        assert_eq!(frame.encode(), *bytes);
        frames = remainder.get(frame.length as usize..)?;
    }

    Some(())
}

#[test]
fn frames_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let mut stream = stream();
        input.mutate(&mut stream);
        read_stream(&stream).is_some()
    });
}

/// Fuzzes the first message of a connection. The closure returns whether the input was accepted.
#[test]
fn hellos_survive_fuzzing() {
    dfs_fuzz::run!(|input| {
        let cluster = Some(ClusterIdentity { id: ClusterId(5), history: History(6) });
        let mut identity = || {
            PeerIdentity::new(TrustDomain(1), Role::ALL[input.below(Role::ALL.len())], "2").unwrap()
        };
        let local = Hello { cluster, ..Hello::new(&identity()) };
        let peer = identity();

        let mut bytes = wire::encode(&Hello { cluster, ..Hello::new(&peer) });
        input.mutate(&mut bytes);

        let Ok(hello) = Hello::decode(&bytes) else { return false };
        if hello.check(&local, &peer).is_err() {
            return false;
        }

        // An accepted hello must match the peer's certificate.
        assert_eq!((hello.role, hello.node), (peer.role, peer.node()));
        true
    });
}
