//! The hello: the first message of each side on a connection, by which both sides check each other.
//!
//! The side that opened the connection sends its hello on the first stream. The other side checks
//! it and replies with its own hello. A side that refuses a hello closes the connection with the
//! reason, so that both sides can log it.
//!
//! The check ensures that both sides belong to the same cluster, have the identities in their
//! certificates, and share a protocol version. The hello is not secret: anyone with a certificate
//! can read it.

use crate::identity::PeerIdentity;
use crate::peers::ConnectionClass;
use dfs_core::format::build::Build;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::id::{ClusterIdentity, Incarnation, NodeId, Role};
use dfs_core::wire::PROTOCOL_VERSIONS;
use serde::{Deserialize, Serialize};

/// The flag in [`Hello::features`] that says that the sender can reassemble large packets.
pub(crate) const LARGE_PACKETS: u64 = 1;

/// The first message of each side on a connection. Newer builds append fields, which older builds
/// ignore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The oldest protocol version that the sender supports.
    pub(crate) oldest: u16,
    /// The newest protocol version that the sender supports.
    pub(crate) newest: u16,
    /// The version, the commit and the format levels of the sender.
    pub(crate) build: Build,
    /// The cluster that the sender belongs to. Absent until the sender knows it.
    pub(crate) cluster: Option<ClusterIdentity>,
    pub(crate) role: Role,
    pub(crate) node: Option<NodeId>,
    /// The sender's incarnation, if it is a storage node that has registered.
    pub(crate) incarnation: Option<Incarnation>,
    /// Flags for optional protocol features, such as [`LARGE_PACKETS`].
    pub(crate) features: u64,
    /// What the connection is used for: small messages or bulk data.
    pub(crate) class: ConnectionClass,
    /// True if the sender connects only to renew its certificate. It then gets the restricted role
    /// [`Role::Joiner`].
    pub(crate) only_renews: bool,
}

impl Hello {
    /// Creates this process's hello, without a cluster.
    pub(crate) fn new(identity: &PeerIdentity) -> Hello {
        Hello {
            oldest: *PROTOCOL_VERSIONS.start(),
            newest: *PROTOCOL_VERSIONS.end(),
            build: Build::default(),
            cluster: None,
            role: identity.role,
            node: identity.node(),
            incarnation: None,
            features: 0,
            class: ConnectionClass::Control,
            only_renews: false,
        }
    }

    /// Decodes a hello, the first message on a connection. Ignores fields that newer builds append.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Hello, Refusal> {
        postcard::take_from_bytes(bytes).map(|(hello, _)| hello).map_err(|_| Refusal::Malformed)
    }

    /// Checks a peer's hello against its certificate and the `local` hello.
    ///
    /// The role and node id must match the certificate, and both sides must share a protocol
    /// version and a format level. If both know their cluster, it must be the same, and neither may
    /// be a metadata node with outdated metadata.
    pub(crate) fn check(&self, local: &Hello, certificate: &PeerIdentity) -> Result<(), Refusal> {
        let shares_protocol = self.oldest <= local.newest && self.newest >= local.oldest;
        if !shares_protocol || !self.build.levels.overlaps(local.build.levels) {
            return Err(Refusal::UnsupportedVersion);
        }

        if self.role != certificate.role || self.node != certificate.node() {
            return Err(Refusal::NotPermitted);
        }

        match (self.cluster, local.cluster) {
            (Some(theirs), Some(ours)) if theirs.id != ours.id => Err(Refusal::WrongCluster),
            // The cluster is the same, but one side has not seen the latest metadata recovery.
            (Some(theirs), Some(ours)) if theirs != ours => {
                self.check_history(theirs.replaces(&ours), local)
            }
            _ => Ok(()),
        }
    }

    /// Refuses the connection if either side is a metadata node that missed a disaster recovery.
    ///
    /// `self` is the peer's hello. `Outdated` means that the local node missed it, `OldHistory`
    /// that the peer did. Other roles may lag behind, because the metadata nodes update them.
    fn check_history(&self, is_peer_newer: bool, local: &Hello) -> Result<(), Refusal> {
        if is_peer_newer && local.role == Role::Metadata {
            Err(Refusal::Outdated)
        } else if !is_peer_newer && self.role == Role::Metadata {
            Err(Refusal::OldHistory)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::TrustDomain;
    use dfs_core::types::id::{ClusterId, History};
    use dfs_core::types::time::WallTime;
    use proptest::prelude::*;

    fn node(id: &str) -> PeerIdentity {
        PeerIdentity::new(TrustDomain(1), Role::Storage, id).unwrap()
    }

    /// Returns the hello message of storage node 3, as a member of the cluster with this id.
    fn hello(cluster: Option<u128>) -> Hello {
        Hello { cluster: cluster.map(|id| ClusterId(id).into()), ..Hello::new(&node("3")) }
    }

    /// A hello is accepted if both sides have the same cluster id, or either has none yet.
    #[test]
    fn peers_of_one_cluster_or_of_none_yet_agree() {
        for (theirs, ours) in [(None, None), (Some(1), None), (None, Some(1)), (Some(1), Some(1))] {
            assert_eq!(hello(theirs).check(&hello(ours), &node("3")), Ok(()));
        }
    }

    #[test]
    fn another_cluster_identity_or_version_is_refused() {
        // `hello` takes a cluster id, and claims to be storage node 3. The last argument of `check`
        // is the identity in the sender's certificate.
        let ours = hello(Some(1));
        assert_eq!(hello(Some(2)).check(&ours, &node("3")), Err(Refusal::WrongCluster));
        assert_eq!(hello(Some(1)).check(&ours, &node("4")), Err(Refusal::NotPermitted));

        let client = PeerIdentity::new(TrustDomain(1), Role::Client, "3").unwrap();
        assert_eq!(hello(Some(1)).check(&ours, &client), Err(Refusal::NotPermitted));

        let newer = Hello { oldest: ours.newest + 1, newest: ours.newest + 2, ..hello(Some(1)) };
        assert_eq!(newer.check(&ours, &node("3")), Err(Refusal::UnsupportedVersion));

        // The next release, which adds a format level, is accepted while it still supports ours.
        let mut next = hello(Some(1));
        next.build.levels = dfs_core::format::LevelRange::WITH_TRIAL;
        assert_eq!(next.check(&ours, &node("3")), Ok(()));

        // It is refused once it supports only its new level.
        next.build.levels.oldest = next.build.levels.newest;
        assert_eq!(next.check(&ours, &node("3")), Err(Refusal::UnsupportedVersion));
    }

    /// A metadata node is refused if its history predates the last disaster recovery.
    ///
    /// The refusal is `OldHistory` if that node is the peer, and `Outdated` if it is the local
    /// side.
    #[test]
    fn metadata_from_before_a_recovery_is_refused() {
        let old = ClusterIdentity::from(ClusterId(1));
        // Simulate a recovery, which starts a new history. Its time and random number are
        // arbitrary.
        let new = old.history.next([], WallTime(1_800_000_000_000), 7);
        let metadata = PeerIdentity::new(TrustDomain(1), Role::Metadata, "3").unwrap();

        // Checks the peer's hello against ours. Each side is given as its identity and its history.
        let check = |theirs: (&PeerIdentity, History), ours: (&PeerIdentity, History)| {
            let hello = |(identity, history): (&PeerIdentity, History)| Hello {
                cluster: Some(ClusterIdentity { history, ..old }),
                ..Hello::new(identity)
            };
            hello(theirs).check(&hello(ours), theirs.0)
        };

        let storage = node("3");
        let old = old.history;
        for (theirs, ours, refusal) in [
            ((&metadata, old), (&metadata, new), Refusal::OldHistory),
            ((&metadata, old), (&storage, new), Refusal::OldHistory),
            ((&metadata, new), (&metadata, old), Refusal::Outdated),
            ((&storage, new), (&metadata, old), Refusal::Outdated),
        ] {
            assert_eq!(check(theirs, ours), Err(refusal), "{theirs:?} and {ours:?}");
        }

        assert_eq!(
            check((&metadata, new), (&storage, old)),
            Ok(()),
            "the storage node adopts the new history"
        );
        assert_eq!(check((&storage, old), (&metadata, new)), Ok(()));
        assert_eq!(check((&storage, old), (&storage, new)), Ok(()));
    }

    #[test]
    fn a_peer_of_release_0_3_is_refused_in_a_form_that_it_can_read() {
        // Protocol 16, version 0.3.0, levels 2 to 3, and then the fields of storage node 3.
        let mut bytes = vec![16, 16, 0, 3, 0, 0, 2, 3];
        bytes.extend(dfs_core::wire::encode(&(None::<()>, Role::Storage, Some(NodeId(3)))));
        bytes.extend([0, 0, 0, 0]);

        let refusal = Hello::decode(&bytes).unwrap().check(&hello(None), &node("3")).unwrap_err();
        assert_eq!(refusal, Refusal::UnsupportedVersion);
        assert_eq!(dfs_core::wire::encode(&refusal), [6]);
        assert!(crate::peers::UnreachableReason::Hello(refusal).is_lasting());
    }

    #[test]
    fn fields_appended_by_newer_builds_are_skipped() {
        let mut bytes = dfs_core::wire::encode(&hello(Some(7)));
        bytes.extend([1, 2, 3]);
        assert_eq!(Hello::decode(&bytes), Ok(hello(Some(7))));
    }

    proptest! {
        /// Decoding arbitrary bytes never panics, and fails only with `Malformed`.
        #[test]
        fn any_bytes_are_a_hello_or_malformed(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            if let Err(refusal) = Hello::decode(&bytes) {
                prop_assert_eq!(refusal, Refusal::Malformed);
            }
        }
    }
}
