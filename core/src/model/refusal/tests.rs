//! Sending refusals to peers, which may run another release.

use super::*;

#[test]
fn a_known_refusal_arrives_as_it_was_sent() {
    let sent = Refusal::UnknownUser { user: "a".repeat(1000) };
    let encoded = encoding::encode(&sent.for_peer());
    assert_eq!(Refusal::from_peer(&encoded), Some(sent));
    assert_eq!(Refusal::from_peer(&[]), None);
}

/// A refusal from a newer release keeps its retry flag and its text, without control characters.
#[test]
fn an_unknown_refusal_has_its_class_and_a_text_that_is_safe_to_print() {
    for is_retryable in [false, true] {
        // 9999 stands for a variant that this build does not know.
        let received = Refusal::from_peer(&encoding::encode(&(
            is_retryable,
            "the tape\x1b is rewinding\n",
            9999,
        )))
        .unwrap();
        assert_eq!(
            (received.is_retryable(), received.to_string()),
            (is_retryable, "the tape is rewinding".to_owned())
        );

        let forwarded = encoding::encode(&received.for_peer());
        assert_eq!(Refusal::from_peer(&forwarded), Some(received), "it can be forwarded");
    }
}
