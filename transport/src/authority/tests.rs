use super::*;
use crate::identity::{Identity, IdentityError};
use proptest::prelude::*;

const DAY: Duration = Duration::from_secs(24 * 3600);
const NOW: WallTime = WallTime(1_800_000_000_123);

fn authority() -> Authority {
    Authority::create(&World::production("test")).unwrap()
}

#[tokio::test]
async fn a_certificate_contains_identity_and_validity() {
    let authority = authority();
    let credentials = authority.issue(Role::Storage, "7", DAY, NOW).unwrap();

    let summary = describe(&credentials.certificate_pem).unwrap();
    assert_eq!(
        (summary.domain, summary.role, summary.name.as_str()),
        (authority.domain(), Some(Role::Storage), "7")
    );
    // The times are whole seconds, and the validity starts an hour early.
    assert_eq!(summary.not_before, WallTime(1_800_000_000_000 - 3_600_000));
    assert_eq!(summary.not_after, WallTime(1_800_000_000_000 + 86_400_000));
    assert!(!summary.is_authority);

    let authority_summary = describe(authority.certificate_pem()).unwrap();
    assert_eq!(
        (authority_summary.domain, authority_summary.role, authority_summary.is_authority),
        (authority.domain(), None, true)
    );
    assert_ne!(authority_summary.fingerprint, summary.fingerprint);
}

#[tokio::test]
async fn an_authority_read_from_pem_issues_for_the_same_domain() {
    let first = authority();
    let second = Authority::from_pem(first.certificate_pem(), &first.key_pem()).unwrap();
    assert_eq!(second.domain(), first.domain());

    let credentials = second.issue(Role::Client, "alice", DAY, NOW).unwrap();
    let identity = Identity::from_pem(
        first.certificate_pem(),
        &credentials.certificate_pem,
        &credentials.key_pem,
    )
    .unwrap();
    assert_eq!(identity.peer().to_string(), "client alice");
}

#[tokio::test]
async fn certificates_and_keys_that_do_not_match_are_refused() {
    let first = authority();
    let second = authority();
    let credentials = first.issue(Role::Client, "alice", DAY, NOW).unwrap();
    let other_credentials = second.issue(Role::Client, "alice", DAY, NOW).unwrap();

    assert!(matches!(
        Authority::from_pem(first.certificate_pem(), &second.key_pem()),
        Err(AuthorityError::NotItsKey)
    ));
    assert!(matches!(
        Authority::from_pem(&credentials.certificate_pem, &credentials.key_pem),
        Err(AuthorityError::NotAnAuthority)
    ));

    assert!(matches!(
        Identity::from_pem(
            first.certificate_pem(),
            &credentials.certificate_pem,
            &other_credentials.key_pem
        ),
        Err(IdentityError::KeyMismatch)
    ));
    assert!(matches!(
        Identity::from_pem(
            second.certificate_pem(),
            &credentials.certificate_pem,
            &credentials.key_pem
        ),
        Err(IdentityError::OtherAuthority { .. })
    ));
    assert!(matches!(
        Identity::from_pem(first.certificate_pem(), first.certificate_pem(), &first.key_pem()),
        Err(IdentityError::Unnamed)
    ));
}

#[tokio::test]
async fn impossible_names_and_validities_are_refused() {
    let authority = authority();
    let issue =
        |role, name, validity| authority.issue(role, name, validity, NOW).map(drop).unwrap_err();

    assert!(matches!(issue(Role::Storage, "x", DAY), AuthorityError::Name(InvalidName::Node)));
    assert!(matches!(issue(Role::Client, "", DAY), AuthorityError::Name(InvalidName::Client)));
    assert!(matches!(issue(Role::Client, "a", Duration::ZERO), AuthorityError::Validity));
    assert!(matches!(issue(Role::Client, "a", Duration::MAX), AuthorityError::Validity));
    assert!(matches!(issue(Role::Client, "a", 8000 * 366 * DAY), AuthorityError::Validity));
}

proptest! {
    /// Parsing arbitrary bytes as a certificate never panics.
    #[test]
    fn any_bytes_are_a_certificate_or_not(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        let _ = describe(&String::from_utf8_lossy(&bytes));
        let _ = PeerIdentity::of_certificate(&CertificateDer::from(bytes));
    }
}
