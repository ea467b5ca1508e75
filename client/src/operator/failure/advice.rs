//! Converts errors of the client library into failures, with advice for the user of `dfs-cli`.

use crate::files::cluster::ClusterFileError;
use crate::files::error::{ClientError, ErrorKind, TransferFailure};
use crate::operator::failure::{Failure, FailureKind};
use dfs_core::health::RefusalCause;
use dfs_core::health::maintenance::MaintenanceRisk;
use dfs_core::model::SignOnRefusal;
use dfs_core::model::refusal::Refusal;
use dfs_core::types::name::FileName;
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::wire::metadata::{BucketRefusal, JoinRefusal, MirrorRefusal, SnapshotRefusal};
use dfs_transport::exchange::CallError;
use dfs_transport::identity::IdentityError;
use dfs_transport::peers::CertificateFault;
use dfs_transport::peers::UnreachableReason::{Hello, OwnCertificate, PeerCertificate};

/// The advice for an invitation that does not work.
pub const NEW_INVITATION: &str = "ask an administrator for a new one: dfs-cli invite --help";
/// The advice for a cluster that does not respond at all.
pub const CHECK_CLUSTER: &str = "check that the cluster is running (`systemctl status dfs` on its \
                                 machines) and that the addresses are correct";
/// The advice for a file that cannot be read completely.
pub const TRY_SALVAGE: &str = "see `dfs-cli nodes` for the state of the storage nodes; `dfs-cli \
                               get --salvage` saves what is left of a file";
/// The advice for a cluster that runs an incompatible release.
pub const USE_CLUSTER_RELEASE: &str = "use the release that the cluster runs; one of 0.3.0 or \
                                       earlier cannot be upgraded, and the changelog describes how \
                                       to copy its files";
/// The advice for clock skew between machines.
pub const SET_CLOCK: &str =
    "correct the clock that is wrong and keep it in sync: timedatectl set-ntp true";

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Failure {
        let kind = match &error {
            ClientError::ChunkUnreadable { .. } | ClientError::SourceLost => FailureKind::Integrity,
            ClientError::Settings(_) | ClientError::Name(_) => FailureKind::Usage,
            ClientError::Refused(Refusal::UnknownNode) => FailureKind::NotFound,
            ClientError::Bind(_) | ClientError::Stopped => FailureKind::Other,
            // Waiting does not help, so commands must not take this for an outage.
            ClientError::Unreachable {
                cause: CallError::Unreachable(Hello(Refusal::UnsupportedVersion)),
                ..
            } => FailureKind::Refused,
            other => match other.kind() {
                ErrorKind::Unavailable => FailureKind::Unavailable,
                ErrorKind::NotFound => FailureKind::NotFound,
                ErrorKind::AlreadyExists => FailureKind::AlreadyExists,
                ErrorKind::Refused | ErrorKind::Storage => FailureKind::Refused,
                ErrorKind::Denied => FailureKind::Denied,
                ErrorKind::Quota => FailureKind::QuotaExceeded,
                ErrorKind::Local => FailureKind::LocalFile,
                ErrorKind::Changed => FailureKind::SourceChanged,
            },
        };

        Failure { hint: hint(&error), ..Failure::new(kind, error) }
    }
}

/// Returns the advice for a name that does not exist.
pub fn where_to_look(name: &[u8]) -> &'static str {
    if name.contains(&b'*') {
        "names in the cluster do not support wildcards; use a directory with -r, or --prefix for \
         `ls` and `rm`"
    } else {
        "see `dfs-cli ls` for the names that exist"
    }
}

/// Returns one line of advice for an error, such as an option to use.
fn hint(error: &ClientError) -> Option<String> {
    let advice = match error {
        ClientError::Settings(cause) => return Some(cause.fix()),
        ClientError::Refused(Refusal::AccessDenied { user, right, .. }) => {
            let grant = ShellCommand::dfs("grant DIRECTORY")
                .option("--user", &**user)
                .option("--allow", right.to_string());
            return Some(format!(
                "an administrator, or a user with `manage` there, can run: {grant}"
            ));
        }
        ClientError::Refused(Refusal::NotObserver { user }) => {
            let add = ShellCommand::dfs("groups add observers").operand(user);
            return Some(format!("an administrator can run: {add}"));
        }
        ClientError::Refused(Refusal::Snapshot(
            SnapshotRefusal::NoSuchSnapshot | SnapshotRefusal::TooDeep,
        )) => "see `dfs-cli snapshot list`",
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::ReadOnly)) => {
            "to remove a whole snapshot, use `dfs-cli snapshot delete DIRECTORY NAME`"
        }
        ClientError::Refused(Refusal::Snapshot(SnapshotRefusal::IsRoot)) => {
            "see `dfs-cli snapshot list`; remove the snapshots with `dfs-cli snapshot delete \
             DIRECTORY NAME`, and a schedule with `dfs-cli snapshot schedule DIRECTORY --off`"
        }
        ClientError::Refused(Refusal::Mirror(refusal)) => mirror_hint(refusal)?,
        ClientError::Refused(Refusal::HomeShared(_)) => {
            "choose another --home; to share the directory, use --no-home and then `dfs-cli \
             grant`"
        }
        ClientError::Refused(Refusal::Bucket(refusal)) => return bucket_hint(refusal),
        ClientError::Refused(Refusal::Join(refusal)) => join_hint(refusal)?,
        ClientError::Refused(Refusal::UnknownUser { .. }) => {
            "see `dfs-cli users list`, or add it with `dfs-cli users add`"
        }
        ClientError::Refused(Refusal::UserExists { .. }) => {
            "`dfs-cli users issue` creates another client file for that user"
        }
        ClientError::Refused(Refusal::SignOn(SignOnRefusal::NameBound { .. })) => {
            "choose another name; if this is the person you mean, use `dfs-cli users issue`"
        }
        ClientError::Refused(Refusal::UserRemoved { .. }) => "choose another name",
        ClientError::Refused(Refusal::TooManyGrants) => {
            "add the users to a group and grant access to the group"
        }
        ClientError::ClusterFile(ClusterFileError::Missing { .. }) => {
            "start one with `dfs-cli cluster up` or `dfs-cli init`, use one with `dfs-cli join`, \
             or choose another with --cluster"
        }
        ClientError::ClusterFile(_) => "a cluster file needs addresses, ca, certificate and key",
        // This error's message already says what to do.
        ClientError::Identity(IdentityError::ExposedKey { .. }) => return None,
        ClientError::Identity(_) => "check ca, certificate and key in the cluster file",
        ClientError::Unreachable {
            cause: CallError::Unreachable(Hello(Refusal::UnsupportedVersion)),
            ..
        } => USE_CLUSTER_RELEASE,
        ClientError::Unreachable {
            cause:
                CallError::Unreachable(
                    OwnCertificate(CertificateFault::Expired)
                    | PeerCertificate(CertificateFault::Expired),
                ),
            ..
        } => {
            "a machine needs `dfs-cli certs renew --recovery-key FILE`, an administrator `dfs-cli \
             certs admin`, and a user a new invitation; see `dfs-cli certs renew --help`"
        }
        _ if error.is_metadata_disk_full() => "free up space there; see `dfs-cli status`",
        ClientError::Unreachable { .. } => CHECK_CLUSTER,
        ClientError::Unavailable { .. } => {
            "a majority of the metadata nodes must be running: see `dfs-cli status`"
        }
        ClientError::NotFound { target } => where_to_look(target.to_string().as_bytes()),
        ClientError::NameExists { .. } => {
            "choose another name, delete the file first, or replace it with --overwrite"
        }
        ClientError::PrivateDirectoryGone { .. } => {
            "restore the file into another private directory with --to"
        }
        ClientError::SnapshotGone { .. } => {
            "the result is incomplete; choose a snapshot from `dfs-cli snapshot list`, keep it \
             with `dfs-cli snapshot hold`, and start again"
        }
        ClientError::OtherDirectory { .. } => {
            "rename that directory and try again, or restore to another name with --to"
        }
        ClientError::Replaced { .. } => {
            "run the same command again to replace the file's current contents"
        }
        ClientError::TooFewNodes { .. } => {
            "see `dfs-cli nodes` and start any nodes that are missing"
        }
        ClientError::Refused(Refusal::DisksFull { .. }) => {
            "delete files and `dfs-cli purge` them, or add a storage node; `dfs-cli df` shows the \
             space"
        }
        ClientError::Refused(Refusal::DisksFullOfTrash { .. }) => {
            "try again later, or add a disk; `dfs-cli status` shows why the space has not been \
             freed yet"
        }
        ClientError::Refused(Refusal::DisksFullWithSnapshots { .. }) => {
            "add a disk, delete files and `dfs-cli purge` them, or delete snapshots; see `dfs-cli \
             snapshot list`"
        }
        ClientError::TooFewDomains(_) => {
            "see `dfs-cli nodes` and start any nodes that are missing, or accept the risk with \
             the write_domains_max setting"
        }
        ClientError::Refused(Refusal::DomainNeeded(_)) => {
            "add a storage node there first, or accept the risk with the write_domains_max setting"
        }
        ClientError::UploadGone { .. } => "if no other run is active, run the same command again",
        ClientError::NodeIndispensable { risk: MaintenanceRisk::Unchecked(_), .. } => {
            "try again when `dfs-cli status` no longer lists that node"
        }
        ClientError::NodeIndispensable { .. } => {
            "bring other nodes back first (see `dfs-cli nodes`), or accept the outage with --force"
        }
        ClientError::InvalidReply(_) => "the client and the cluster may have incompatible versions",
        ClientError::RangeBeyondEnd(_) => "see `dfs-cli stat` for the size of the file",
        ClientError::Refused(Refusal::SettingChanged) => {
            "look at its present value, and make your change again"
        }
        ClientError::TooManyChunks => "choose a larger --chunk-size",
        ClientError::ChunkUnwritable { .. } => {
            "see `dfs-cli nodes` for the state of the storage nodes"
        }
        ClientError::ChunkUnreadable { attempts, .. }
            if attempts.iter().any(|(_, failure)| {
                matches!(failure, TransferFailure::Call(CallError::Refused(Refusal::WaitingForKey)))
            }) =>
        {
            "try again when `dfs-cli status` lists no node that is waiting for its key"
        }
        ClientError::ChunkUnreadable { .. } => TRY_SALVAGE,
        ClientError::SourceChanged { .. } | ClientError::SourceSize { .. } => {
            "upload it again when nothing is writing to it"
        }
        ClientError::Refused(Refusal::UnknownNode) => "`dfs-cli nodes` lists all nodes",
        ClientError::Refused(Refusal::NodeNeeded { .. }) => {
            "add a storage node first, or lower the replication setting"
        }
        ClientError::Refused(Refusal::NotPermitted) => {
            "use a client certificate; changing settings, nodes and users needs one with the \
             admin role"
        }
        ClientError::Refused(Refusal::RecoveryNeeded) => {
            "keep all data directories, and see `dfs-cli meta recover --help`"
        }
        ClientError::QuotaExceeded(excess) if excess.reserved > 0 => {
            "`dfs-cli list --all` shows unfinished uploads, and `dfs-cli abort` cancels them; or \
             delete files"
        }
        ClientError::QuotaExceeded(_) => {
            "delete files (`dfs-cli du` shows where they are), or have the quota raised with \
             `dfs-cli quota`"
        }
        ClientError::Refused(Refusal::TrashFull) => {
            "close deleted files in mounts, and try again in a few minutes"
        }
        ClientError::Refused(Refusal::TooManyUploads) => {
            "`dfs-cli list --all` shows them, and `dfs-cli abort` cancels them"
        }
        ClientError::Refused(Refusal::CrossesMark) => {
            "choose a name on the same side of that boundary, or make a copy with `dfs-cli cp`"
        }
        ClientError::Refused(Refusal::RevocationsAwaited { .. }) => {
            "start them; if they are lost, the administrator who ran the recovery can run \
             `dfs-cli certs admit --without NODE`"
        }
        ClientError::Refused(Refusal::RightsUnconfirmed) => {
            "ask an administrator to follow the advice of `dfs-cli status`"
        }
        ClientError::Refused(Refusal::Revoked) => "ask an admin for a new client file",
        ClientError::Refused(Refusal::TooManyRevocations) => {
            "create a new authority, and reissue all certificates"
        }
        ClientError::Refused(Refusal::Overloaded) => "try again later",
        ClientError::Refused(Refusal::MetadataFull) => {
            "free up space on their disks, or delete files"
        }
        ClientError::Refused(Refusal::NodeSilent) => {
            "start it (without the service: with --join), and check its address and certificate"
        }
        ClientError::Refused(Refusal::MajorityNeeded { .. }) => {
            "wait until `dfs-cli status` shows the others up to date and out of maintenance"
        }
        ClientError::Refused(Refusal::OutcomeUnknown) => {
            "the command was suspended or idle for too long; check the current state before you \
             run it again"
        }
        ClientError::Refused(Refusal::CopiesPending { .. }) => {
            "`dfs-cli status` shows what repair is waiting for"
        }
        ClientError::Refused(Refusal::CopiesLost | Refusal::CopiesConfined) => {
            "run the same command again; only the lost chunks are sent again"
        }
        ClientError::Refused(refusal) if matches!(refusal.cause(), RefusalCause::Cluster(_)) => {
            "if this persists, `dfs-cli status` shows what is wrong with the cluster"
        }
        _ => return None,
    };

    Some(advice.to_owned())
}

/// Returns the advice for a refused mirror request, if there is any.
fn mirror_hint(refusal: &MirrorRefusal) -> Option<&'static str> {
    Some(match refusal {
        MirrorRefusal::ReadOnly => {
            "write to the other site; an administrator can look it up with `dfs-cli mirror status`"
        }
        MirrorRefusal::NotSource | MirrorRefusal::NotTarget | MirrorRefusal::IsTarget => {
            "see `dfs-cli mirror status`"
        }
        MirrorRefusal::Paused => "run `dfs-cli mirror resume`",
        MirrorRefusal::Unconfirmed => "see `dfs-cli mirror confirm --help`",
        MirrorRefusal::RoundOpen | MirrorRefusal::NoCheckpoint => {
            "wait for it; `dfs-cli mirror status` shows the progress"
        }
        MirrorRefusal::NeedsForce => "see `dfs-cli mirror promote --help`",
        MirrorRefusal::NotEmpty | MirrorRefusal::Diverged => {
            "--keep NAME saves its current state as a held snapshot and continues"
        }
        MirrorRefusal::TooManyUsers => {
            "remove the user of a site that no longer exists: dfs-cli users remove NAME"
        }
        MirrorRefusal::TooManySnapshots => {
            "release the held snapshots; see `dfs-cli snapshot list`"
        }
        MirrorRefusal::NestedRoot => "see `dfs-cli snapshot list`",
        MirrorRefusal::Superseded => "run the same command again",
        MirrorRefusal::OtherUser | MirrorRefusal::IsCheckpoint => {
            return None;
        }
    })
}

/// Returns the advice for a refused bucket or access key request, if there is any.
fn bucket_hint(refusal: &BucketRefusal) -> Option<String> {
    let advice = match refusal {
        BucketRefusal::TooManyBuckets { user, .. } => {
            let set = ShellCommand::dfs("users set").operand(user).words("--buckets N");
            return Some(format!("an administrator can run: {set}"));
        }
        BucketRefusal::NotAccepted(bucket) => {
            let confirm = ShellCommand::dfs("s3 bucket confirm").operand(bucket.name.clone());
            return Some(format!(
                "if you meant another directory, choose another name; to accept the bucket for \
                 all users, an administrator can run: {confirm}"
            ));
        }
        BucketRefusal::RemovedBucketsFull => "an administrator can run: dfs-cli purge -r BUCKET",
        BucketRefusal::NoSuchBucket => "see `dfs-cli s3 bucket list`",
        BucketRefusal::NameTaken => {
            "choose another name; `dfs-cli s3 bucket adopt` turns a directory into a bucket"
        }
        BucketRefusal::NotEmpty => {
            "delete its objects and versions first, or keep its files with --keep-files"
        }
        BucketRefusal::IsBucket => {
            "`dfs-cli s3 bucket remove --keep-files` turns it into an ordinary directory"
        }
        BucketRefusal::NoSuchAccessKey
        | BucketRefusal::AccessKeyExists
        | BucketRefusal::TooManyAccessKeys => "see `dfs-cli s3 key list`",
        BucketRefusal::TooManyLinks => "revoke the links that you no longer need",
        _ => return None,
    };
    Some(advice.to_owned())
}

/// Returns the advice for a refused request about invitations or cluster membership, if there is
/// any.
fn join_hint(refusal: &JoinRefusal) -> Option<&'static str> {
    Some(match refusal {
        JoinRefusal::UnknownInvitation
        | JoinRefusal::Expired
        | JoinRefusal::UsedUp
        | JoinRefusal::Revoked => NEW_INVITATION,
        JoinRefusal::OtherRole => "adding disks requires a storage or metadata invitation",
        JoinRefusal::ClockDiffers(_) => SET_CLOCK,
        JoinRefusal::NoIssuer => {
            "use `dfs-cli certs issue` and `dfs-cli users add`; `dfs-cli init` creates a cluster \
             with invitations"
        }
        JoinRefusal::TooManyInvitations => {
            "wait until some expire, and use --uses to share one invitation"
        }
        JoinRefusal::UnknownHost => {
            "`dfs-cli certs list` shows the hosts; after a recovery, run `dfs-cli certs renew \
             --recovery-key FILE` on the machine"
        }
        JoinRefusal::HostHasNode(_) => {
            "remove it first, with `dfs-cli nodes remove` or `dfs-cli meta remove`"
        }
        _ => return None,
    })
}

/// Converts the error of a directory request into a failure that names the directory.
pub fn of_directory(error: ClientError, name: &FileName) -> Failure {
    match error {
        ClientError::NotFound { .. } => {
            Failure::new(FailureKind::NotFound, format_args!("no such directory: {name}"))
        }
        ClientError::NameExists { .. } => {
            Failure::new(FailureKind::AlreadyExists, format_args!("{name} is a file"))
                .hint("choose another name, or delete or move the file first")
        }
        ClientError::Refused(Refusal::NameConflict) => Failure::new(
            FailureKind::AlreadyExists,
            format_args!("cannot create {name}: a directory in its path is a file"),
        )
        .hint("choose another name"),
        ClientError::Refused(refusal @ Refusal::DirectoryNotEmpty) => {
            Failure::new(FailureKind::Refused, format_args!("cannot remove {name}: {refusal}"))
                .hint(format_args!(
                    "delete it and everything in it: {}",
                    ShellCommand::dfs("delete -r").path(name.prefix())
                ))
        }
        other => other.into(),
    }
}

/// Converts an upload error into a failure that names the file in the cluster.
pub fn of_upload(error: ClientError, name: &FileName) -> Failure {
    match error {
        ClientError::Refused(Refusal::NameConflict) => {
            let message =
                format!("cannot create {name}: it is a directory, or one of its parents is a file");
            Failure::new(FailureKind::AlreadyExists, message).hint("choose another name")
        }
        ClientError::Refused(Refusal::DirectoryGone) => {
            let message =
                format!("cannot create {name}: its directory was moved or removed meanwhile");
            Failure::new(FailureKind::NotFound, message)
                .hint("bring the directory back or use its new name, and run the command again")
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::name::FileName;

    /// A client error keeps its message when it becomes a `Failure`, and may gain a hint.
    #[test]
    fn the_library_says_what_is_wrong_and_the_command_line_what_to_do() {
        let failure = Failure::from(ClientError::NameExists { name: FileName::new("a").unwrap() });
        assert_eq!(
            (failure.kind, failure.message.as_str()),
            (FailureKind::AlreadyExists, "a already exists")
        );
        assert!(failure.hint.is_some_and(|hint| hint.contains("--overwrite")));
        assert_eq!(Failure::from(ClientError::Stopped).hint, None);
    }

    #[test]
    fn a_cluster_of_an_incompatible_release_is_not_reported_as_down() {
        let cause = CallError::Unreachable(Hello(Refusal::UnsupportedVersion));
        let tried = vec!["10.0.0.1:7400".parse().unwrap()];
        let failure = Failure::from(ClientError::Unreachable { tried, cause });

        assert_eq!(failure.kind, FailureKind::Refused);
        assert!(failure.message.contains("releases that cannot work together"));
        assert!(failure.hint.is_some_and(|hint| hint.contains("changelog")));
    }
}
