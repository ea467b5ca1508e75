mod formats;
mod fuzz;

use super::*;
use proptest::prelude::*;

#[test]
fn the_layout_of_a_request_is_stable() {
    let header = RequestHeader {
        service: 1,
        method: 2,
        version: 3,
        deadline_ms: 0x0405_0607,
        length: 0x0809_0A0B,
    };
    assert_eq!(header.encode(), [0xD1, 1, 2, 3, 7, 6, 5, 4, 11, 10, 9, 8, 0, 0, 0, 0]);
    assert_eq!(RequestHeader::decode(header.encode()), Ok(header));
}

#[test]
fn the_layout_of_a_frame_is_stable() {
    // A frame is its kind (one byte), its length (four bytes, little-endian) and the message.
    let frame = encode_frame(FrameKind::Refusal, &Refusal::Unavailable, 100).unwrap();
    assert_eq!(&frame[..], [2, 1, 0, 0, 0, 1]);

    let frame = encode_frame(FrameKind::Message, &300u16, 100).unwrap();
    assert_eq!(&frame[..], [1, 2, 0, 0, 0, 0xAC, 2]);
}

#[test]
fn unknown_headers_are_refused() {
    let good =
        RequestHeader { service: 1, method: 2, version: 1, deadline_ms: 1, length: 1 }.encode();
    // Corrupt the magic byte, and each of the four bytes that must be zero.
    for index in [0, 12, 13, 14, 15] {
        let mut bad = good;
        bad[index] ^= 1;
        assert_eq!(RequestHeader::decode(bad), Err(Refusal::Malformed), "byte {index}");
    }

    // There is no frame kind 5.
    assert_eq!(FrameHeader::decode([5, 0, 0, 0, 0]), Err(Refusal::Malformed));
}

#[test]
fn a_message_that_is_too_large_is_not_encoded() {
    assert_eq!(encode_frame(FrameKind::Message, &[0u8; 32], 31), Err(Refusal::TooLarge));
    assert!(encode_frame(FrameKind::Message, &[0u8; 32], 32).is_ok());
}

proptest! {
    /// Arbitrary bytes either fail to decode as a header, or round-trip exactly.
    #[test]
    fn any_bytes_are_malformed_or_decode_to_a_header_that_encodes_to_them(
        request in any::<[u8; REQUEST_HEADER_BYTES]>(),
        frame in any::<[u8; FRAME_HEADER_BYTES]>(),
        magic in any::<bool>(),
    ) {
        let mut request = request;
        if magic {
            request[0] = MAGIC;
            request[12..].fill(0);
        }

        if let Ok(header) = RequestHeader::decode(request) {
            prop_assert_eq!(header.encode(), request);
        } else {
            prop_assert!(!magic);
        }

        if let Ok(header) = FrameHeader::decode(frame) {
            prop_assert_eq!(header.encode(), frame);
        }
    }
}
