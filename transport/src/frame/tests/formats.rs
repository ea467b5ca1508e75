//! Checks that hellos, frames and close codes are as recorded. See `support/formats/README.md`.

use crate::frame::{FrameHeader, FrameKind, RequestHeader};
use crate::hello::Hello;
use crate::identity::{PeerIdentity, TrustDomain};
use dfs_core::format::FormatLevel;
use dfs_core::types::id::Role;
use dfs_formats::Catalog;

/// Compares the transport's encodings with the recorded ones.
#[test]
fn encodings_are_as_recorded() {
    let mut catalog = Catalog::default();
    catalog.message::<Hello>("hello");

    let header = RequestHeader { service: 1, method: 2, version: 3, deadline_ms: 4, length: 5 };
    catalog.bytes("request header", header.encode());
    for header in (0..=u8::MAX).filter_map(|kind| FrameHeader::decode([kind, 0, 0, 0, 0]).ok()) {
        // The trial level exists only for tests, so no release has recorded it.
        if header.kind != FrameKind::GrownMessage(FormatLevel::TRIAL.0 as u8) {
            catalog.bytes(
                format!("frame header {:?}", header.kind),
                FrameHeader { length: 6, ..header }.encode(),
            );
        }
    }

    for role in catalog.variants::<Role>() {
        let identity = PeerIdentity::new(TrustDomain(7), role.value, "8").unwrap();
        catalog.text(format!("certificate name {}", role.variant), identity.uri());
    }

    catalog.constants("close code", include_str!("../../peers/unreachable.rs"), ": u32 =");
    catalog.constants("TLS", include_str!("../../tls.rs"), "const ALPN");

    catalog.check("transport");
}
