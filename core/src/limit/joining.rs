//! The limits of invitations, hosts and certificates.

use crate::limit::DAY_MS;

/// Maximum number of invitations that have not expired.
pub const INVITATIONS_MAX: usize = 500;
/// Maximum validity of an invitation, in milliseconds.
pub const INVITATION_VALIDITY_MAX_MS: u64 = 30 * DAY_MS;
/// Maximum number of nodes that a host can ever have, including removed ones.
pub const HOST_NODES_MAX: usize = 1024;

/// Maximum number of nodes in the description of a host, and of gateways in a reply.
pub const DESCRIBED_NODES_MAX: usize = 256;

/// Maximum length of the directory, the device and the error in the description of a disk, in
/// bytes.
pub const DISK_TEXT_BYTES_MAX: usize = 160;

/// How often a machine's service reports to the leader, in milliseconds.
pub const HOST_REPORT_INTERVAL_MS: u64 = 5_000;

/// Time without a report after which a machine's service is silent, in milliseconds.
///
/// Testing its disks can delay a report by ten seconds.
pub const HOST_SILENCE_MS: u64 = 20_000;

/// Maximum number of user keys that the cluster records as created on one host.
pub const HOST_USER_KEYS_MAX: usize = 1024;
/// Maximum number of keys that are listed as waiting for admission.
///
/// Further keys are refused without being recorded.
pub const WAITING_KEYS_MAX: usize = 4096;
/// Length at which the revocation list stops recording access keys and withdrawn rights.
///
/// Users can create these entries. The limit keeps them from filling the list, which would block an
/// administrator's revocations.
pub const USER_REVOCATIONS_MAX: u64 = super::REVOCATIONS_MAX / 2;
/// The end of the revocation list's reserve, which begins at [`USER_REVOCATIONS_MAX`].
///
/// It keeps one user who fills the list from leaving the others' withdrawals unrecorded.
pub const REVOCATION_RESERVE_END: u64 = super::REVOCATIONS_MAX / 20 * 13;
/// Maximum number of one user's entries in the revocation list's reserve.
pub const RESERVED_REVOCATIONS_MAX: u64 = 1000;
/// Replaces [`USER_REVOCATIONS_MAX`] for what an administrator withdraws.
///
/// The rest of the list stays free for revoked keys and removed users.
pub const ADMIN_REVOCATIONS_MAX: u64 = super::REVOCATIONS_MAX / 4 * 3;
/// Length at which the revocation list stops recording the locks of versions, which can be many.
pub const LOCK_REVOCATIONS_MAX: u64 = super::REVOCATIONS_MAX / 4;
/// How long one entry of the revocation list stands for the withdrawals that do not fit.
pub const UNLISTED_PERIOD_MS: u64 = super::DAY_MS;
/// Length from which such an entry stands for all later ones, so that these entries are bounded.
pub const UNLISTED_FOR_GOOD_FROM: u64 = super::REVOCATIONS_MAX / 10 * 9;
/// Maximum number of nodes that one request adds to a host, and of ports that one request probes.
pub const JOINED_NODES_MAX: usize = 128;
/// Maximum difference between the clocks of a joining machine and the leader, in milliseconds.
pub const JOIN_CLOCK_DIFFERENCE_MAX_MS: u64 = 60 * 60 * 1000;

/// Maximum number of issuers that are not revoked.
pub const ISSUERS_MAX: usize = 16;
/// Validity of the certificates that a cluster signs, in milliseconds.
pub const CERTIFICATE_VALIDITY_MS: u64 = 365 * DAY_MS;
/// Age at which a certificate is renewed, in milliseconds.
///
/// The remaining validity lets a machine be offline for eight months.
pub const RENEWAL_AGE_MS: u64 = 120 * DAY_MS;

const _: () = assert!(CERTIFICATE_VALIDITY_MS - RENEWAL_AGE_MS >= 8 * 30 * DAY_MS);
