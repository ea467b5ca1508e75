//! The message for each problem: what is wrong, and what to do.

use super::Problem;
use crate::operator::report::moment::span;
use crate::operator::report::words::disk_failure;
use crate::operator::report::{mirror_command, mirror_copy_text, mirror_name, rfc3339};
use dfs_core::advice;
use dfs_core::format::FormatLevel;
use dfs_core::health::{MACHINES_MIN, SPACE_LOW_PERCENT};
use dfs_core::limit::{REPLICATION_MAX, SESSIONS_MAX};
use dfs_core::model::WithdrawalKind;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{BalanceState, WaitReason};
use dfs_core::placement::erasure::{PARITY_SHARDS, SHARDS};
use dfs_core::placement::location::DomainKind;
use dfs_core::placement::survival::Exposure;
use dfs_core::settings::{SettingKey, write_quorum};
use dfs_core::types::advice::Advice;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{NodeId, NodeName};
use dfs_core::types::shell_command::ShellCommand;
use dfs_core::types::unit::{ByteCount, count};
use dfs_core::wire::journal::WaitingJournal;
use dfs_core::wire::metadata::{
    ClusterSummary, ExpiringKeys, Health, HeldBackups, MemberFault, MetadataNodeInfo, MirrorStatus,
    UnhealthyNode,
};
use dfs_core::wire::problem::{
    GatewayLimit, HostOutage, MirrorFault, Problem as Reported, ProblemKind,
};

/// A message names at most this many nodes.
const NAMED_NODES_MAX: usize = 4;
/// The advice for a cluster in which no metadata node responds.
pub(super) const START_MEMBERS: &str =
    "start the metadata nodes; if they are running, check their addresses and the network";
const SYNCHRONISE_CLOCKS: &str = "synchronise the clocks of all hosts with NTP";
/// The `dfs-cli` arguments that show how to recover the metadata.
const RECOVER: &str = "meta recover --help";
/// The `dfs-cli` arguments that replace the cluster's signing key.
const ROTATE: &str = "certs rotate --recovery-key recovery.key";

/// What to do about a problem.
struct Remedy {
    advice: Advice,
    command: Option<ShellCommand>,
}

/// Creates a remedy without a command.
fn advise(advice: impl Into<Advice>) -> Remedy {
    Remedy { advice: advice.into(), command: None }
}

impl Remedy {
    /// Adds a `dfs-cli` command with fixed arguments for the operator to run.
    fn run(self, arguments: &'static str) -> Remedy {
        self.with_command(ShellCommand::dfs(arguments))
    }

    fn with_command(self, command: ShellCommand) -> Remedy {
        Remedy { command: Some(command), ..self }
    }
}

/// Adds a message and a remedy to a problem that the leader reported.
pub(super) fn explain(problem: &Reported, summary: &ClusterSummary) -> Problem {
    let (message, Remedy { advice, command }) = describe(problem, summary);
    Problem { cause: problem.clone(), message, advice, command }
}

/// Returns the message and the remedy for a mirror's fault.
///
/// `status` is `None` if the cluster summary omits the mirror.
fn mirror_fault(status: Option<&MirrorStatus>, fault: MirrorFault) -> (String, Remedy) {
    let name = status.map_or("a directory".to_owned(), mirror_name);

    let target = status.and_then(MirrorStatus::target);
    let activity = status.and_then(|status| status.activity.as_ref());
    let failure = activity.and_then(|activity| activity.failure.as_ref());
    let run = |advice: Advice, verb| advise(advice).with_command(mirror_command(verb, status));

    match (fault, failure) {
        (MirrorFault::Unconfirmed, _) => (
            format!(
                "{name} has been read-only since a recovery, because its mirror sites may have \
                 switched roles after the backup"
            ),
            run(
                advice!(
                    "check {} at both sites; if its role is correct, confirm it",
                    "mirror status"
                ),
                "confirm",
            ),
        ),
        (MirrorFault::Differs, _) => (
            format!("the mirror of {name} differs from its source"),
            run(
                advice!(
                    "{} lists the files; report this bug, and repair the copy",
                    "mirror verify"
                ),
                "resync",
            ),
        ),
        (MirrorFault::Fails, Some(failure)) => (
            format!("the mirror of {name} is failing: {}", failure.message),
            advise(failure.advice.as_str()),
        ),
        (MirrorFault::Late, _) if status.is_some() && target.is_none() => (
            format!("the mirror of {name} is lagging: {}", status.map_or_default(late_copies)),
            run(
                advice!("check the other site; if it is permanently lost, remove its user here"),
                "status",
            ),
        ),
        (MirrorFault::Fails | MirrorFault::Late, _) => {
            let remedy = if target.is_some_and(|target| target.is_paused) {
                run(advice!("it is paused; resume it"), "resume")
            } else if activity.is_none() {
                run(
                    advice!(
                        "no machine is running it; start the service on a machine that received \
                         the keys from {}",
                        "mirror add"
                    ),
                    "status",
                )
            } else {
                run(
                    advice!("check its rate limit and the link to the source; see its progress"),
                    "status",
                )
            };

            let lag = status.and_then(MirrorStatus::lag).unwrap_or_default();
            (format!("the mirror of {name} is {} behind", span(lag)), remedy)
        }
    }
}

/// Names the backups that go beyond a recovery, newest first, each with the nodes that hold it.
#[must_use]
pub fn unrecovered_backups(backups: &HeldBackups) -> String {
    let describe = |(backup, nodes): (&BackupId, &Vec<NodeId>)| {
        let names = nodes.iter().map(|node| NodeName::storage(*node).to_string());
        format!("{backup} on {}", list(names.collect()))
    };
    let descriptions: Vec<String> = backups.iter().rev().map(describe).collect();
    format!("the recovered metadata lacks changes that are in {}", descriptions.join("; "))
}

/// Describes the late targets of a mirror's source.
fn late_copies(status: &MirrorStatus) -> String {
    let copies = status.copies.iter().filter(|(_, copy)| status.is_late(copy));
    let texts: Vec<_> = copies.map(|(user, copy)| mirror_copy_text(status, user, copy)).collect();
    texts.join("; ")
}

/// Returns the message and the remedy for a problem.
fn describe(problem: &Reported, summary: &ClusterSummary) -> (String, Remedy) {
    // The counts are lower bounds if more chunks need repair than the leader tracks.
    let at_least = if summary.repair.more { "at least " } else { "" };
    let chunks_have =
        |chunks: &u64| format!("{at_least}{}", count(*chunks, "chunk has", "chunks have"));

    match problem {
        Reported::MetadataOutdated(node) => (
            format!(
                "the metadata is an old copy: {node} has seen later changes, so files are neither \
                 served nor deleted"
            ),
            advise("keep all data directories, and recover the metadata").run(RECOVER),
        ),
        Reported::HistoryRefused(nodes) => (
            format!(
                "{} of another metadata recovery that supersedes this one",
                count(*nodes, "storage node knows", "storage nodes know")
            ),
            advise(
                "start the metadata nodes from that recovery, or recover again while the storage \
                 nodes are running",
            )
            .run(RECOVER),
        ),
        Reported::BackupsNotRecovered(backups) => (
            unrecovered_backups(backups),
            advise(advice!(
                "to get these changes and lose those made since the recovery, recover again with \
                 {}; to destroy them, run {}",
                "--from NODE:FILE --allow-older",
                "meta discard-unknown --force"
            ))
            .run(RECOVER),
        ),
        Reported::UnknownChunks(bytes) => (
            format!("storage nodes still hold {bytes} of files that were lost in a recovery"),
            if summary.has(ProblemKind::BackupsNotRecovered) {
                advise("keep them until you have decided about the backups that were not recovered")
            } else {
                advise("check the recovered files, and then free the space")
                    .run("meta discard-unknown")
            },
        ),
        Reported::CopiesUnchecked => (
            "the leader has not finished scanning for missing and misplaced copies".to_owned(),
            advise("wait: it scans after each election, node failure and change of hosts"),
        ),
        Reported::ChunksUnavailable(chunks) => (
            format!("{at_least}{} cannot be read", count(*chunks, "chunk", "chunks")),
            advise("start any storage node that is down, and keep all disks; list the files")
                .run("fsck --unavailable"),
        ),
        Reported::ChunksWithLastCopy(chunks) => {
            (format!("{} only one live copy left", chunks_have(chunks)), missing_copies(summary))
        }
        Reported::ChunksUnderReplicated(chunks) => {
            (format!("{} too few copies", chunks_have(chunks)), missing_copies(summary))
        }
        Reported::StorageDisksHang(nodes) => {
            let remedy =
                advise_on_first(nodes, summary, "check the disk, or drain the node", "drain");
            (format!("{}: the disk does not respond", storage_names(nodes, summary)), remedy)
        }
        Reported::StorageNodesAwaitKey(nodes) => {
            let advice = if summary.has(ProblemKind::RevocationsAwaited) {
                "keep the disks: they get their keys once all revocation lists are back"
            } else {
                "keep the disks; if this lasts, the node's log says why"
            };
            (format!("{}: waiting for its key", storage_names(nodes, summary)), advise(advice))
        }
        Reported::NoSpaceForBackup(nodes) => (
            format!(
                "a metadata backup does not fit on {}, and freeing space requires one",
                storage_names(nodes, summary)
            ),
            advise("free up space on these disks"),
        ),
        Reported::MetadataNodesDegraded(nodes) => degraded_members(*nodes, summary),
        Reported::MetadataNodesDiverged(nodes) => (
            format!(
                "{} diverged from the others: {}",
                count(*nodes, "metadata node has", "metadata nodes have"),
                member_names(summary, |node| node.differs)
            ),
            advise(
                "it is usually rebuilt from the leader within a minute; otherwise its log says \
                 what it is waiting for",
            ),
        ),
        Reported::MetadataNodeFaulty(node, fault) => {
            faulty_member(NodeName::metadata(*node), *fault)
        }
        Reported::StorageNodesDegraded(_) => degraded_storage(summary),
        Reported::HostDown(outage) => host_down(outage),
        Reported::DiskFailed(node) => failed_disk(*node, summary),
        Reported::GatewaysDown(nodes) => gateways_down(nodes, summary),
        Reported::GatewayOverloaded(name, limit) => overloaded_gateway(name, *limit),
        Reported::UploadsRefused(reason @ Refusal::DisksFullOfTrash { .. }) => {
            let remedy = free_space(summary);
            let advice = advice!("they resume automatically; if they do not, {}", remedy.advice);
            (format!("writes are waiting: {reason}"), Remedy { advice, ..remedy })
        }
        Reported::UploadsRefused(reason) => {
            (format!("uploads cannot be acknowledged: {reason}"), refused_uploads(reason, summary))
        }
        Reported::FewHosts(1) => (
            "all storage nodes are on one host: files would not survive its loss".to_owned(),
            advise("for production, add storage nodes on other hosts"),
        ),
        Reported::FewHosts(hosts) => (
            format!(
                "the storage nodes are on only {hosts} hosts, so the copies of an acknowledged \
                 write share hosts"
            ),
            advise("add storage nodes on other hosts"),
        ),
        Reported::Incomplete { metadata_nodes, storage_hosts } => {
            incomplete(*metadata_nodes, *storage_hosts)
        }
        Reported::IssuerExposed(node) => (
            format!(
                "the removed {} knows the cluster's certificate signing key",
                NodeName::metadata(*node)
            ),
            advise("replace that key").run(ROTATE),
        ),
        Reported::IssuerLost => (
            "the cluster's signing key was lost in a recovery, so nobody can join or renew a \
             certificate"
                .to_owned(),
            advise("create a new signing key").run(ROTATE),
        ),
        Reported::RevocationsAwaited(nodes) => (
            format!(
                "after the recovery, clients are waiting for the revocation lists of {}",
                storage_names(nodes, summary)
            ),
            advise(advice!(
                "start these nodes, and run {} there if the metadata has moved; for each node that \
                 is lost",
                "set-address --metadata ADDRESS"
            ))
            .run("certs admit --without NODE"),
        ),
        Reported::RecoveryUnconfirmed(WithdrawalKind::Rights) => (
            "the recovery may have brought back withdrawn rights or access keys, so only \
             administrators are served"
                .to_owned(),
            advise(advice!(
                "check {}, and withdraw again what must not be there; then",
                "certs list"
            ))
            .run("meta confirm rights"),
        ),
        Reported::RecoveryUnconfirmed(WithdrawalKind::Locks) => (
            "the recovery may have lost retentions or legal holds, so the recovered versions in \
             buckets with object lock cannot be deleted"
                .to_owned(),
            advise(advice!("check {}, and set the latest locks again; then", "s3 bucket list"))
                .run("meta confirm locks"),
        ),
        Reported::KeysWaiting(keys) => (
            format!(
                "the cluster is refusing {} that it no longer recognises after its recovery",
                count(*keys, "key", "keys")
            ),
            advise("admit or revoke each key").run("certs admit"),
        ),
        Reported::KeysUnknown(nodes) => (
            format!(
                "a recovery lost the record of {}, whose certificates are no longer renewed",
                storage_names(nodes, summary)
            ),
            advise("use the recovery key on each of these machines")
                .run("certs renew --recovery-key recovery.key"),
        ),
        Reported::WriteDomainsLowered(domains) => (
            format!(
                "write_domains_max is {domains}: acknowledged files may not survive the loss of {}",
                count(*domains, "host", "hosts")
            ),
            advise("raise the setting when enough hosts are back").with_command(
                ShellCommand::dfs("settings set")
                    .operand(format!("write_domains_max={}", write_quorum(REPLICATION_MAX))),
            ),
        ),
        Reported::NoLeader => (
            "the metadata nodes have no leader".to_owned(),
            advise("start the nodes that are down"),
        ),
        Reported::Unreachable => {
            ("no metadata node is responding".to_owned(), advise(START_MEMBERS))
        }
        Reported::CertificateExpires(node, expires) => (
            format!("the certificate of {node} is valid only until {}", rfc3339(*expires)),
            advise("renew the certificates; running nodes load them automatically")
                .run("certs renew --help"),
        ),
        Reported::KeysExpire(keys) | Reported::IdleKeys(keys) => {
            (key_expiry_message(keys), advise(key_expiry_advice(keys)).run("certs list"))
        }
        Reported::BucketModesOpen(buckets, names) => {
            let message = format!(
                "all local users of a shared mount can enter {}",
                count(*buckets, "private bucket", "private buckets")
            );
            if names.is_empty() {
                return (
                    message,
                    advise(advice!("an administrator sees their names in {}", "status")),
                );
            }

            let chmod = ShellCommand::dfs("s3 bucket chmod 0700");
            let chmod = names.iter().fold(chmod, |command, name| command.operand(name.as_str()));
            let remedy = advise("set the mode 0700, or 0755 for a bucket that is to stay open");
            (message, remedy.with_command(chmod))
        }
        Reported::RecoveryKeyOnHost(host) => (
            format!(
                "recovery.key is still on {host}, where it would be lost or stolen with the data"
            ),
            advise("move it from the machine's directory to a safe place outside the cluster"),
        ),
        Reported::SignInsDue(users, first, time) => (
            format!(
                "{first}'s keys are in use, and pause at {} unless {first} signs in{}",
                rfc3339(*time),
                if *users > 1 { format!("; {users} users are affected") } else { String::new() }
            ),
            advise("ask the user to sign in with the provider; give programs local users")
                .run("sign-on --help"),
        ),
        Reported::AuthorityExpires(expires) => (
            format!("the authority's certificate is valid only until {}", rfc3339(*expires)),
            advise("create a new authority, reissue all certificates and restart all nodes")
                .run("certs ca --help"),
        ),
        Reported::ChunksOnOneHost(chunks) => (
            format!("{} all copies on one host", chunks_have(chunks)),
            regrow(DomainKind::Host, 2, summary).unwrap_or_else(|| missing_copies(summary)),
        ),
        Reported::MajorityOnOneHost(_) if u64::from(summary.metadata_nodes) < MACHINES_MIN => (
            format!(
                "removals have left only {}, so a single failure stops the cluster",
                count(summary.metadata_nodes.into(), "metadata node", "metadata nodes")
            ),
            advise(format!(
                "add metadata nodes until there are {MACHINES_MIN}; if the cluster is meant to be \
                 this small, set warn_if_shrunk to 0"
            ))
            .run("settings"),
        ),
        Reported::MajorityOnOneHost(host) => (
            format!(
                "the cluster would stop without the host {host}, because the remaining metadata \
                 nodes are not a majority"
            ),
            regrow(DomainKind::Host, MACHINES_MIN, summary).unwrap_or_else(|| {
                advise("add a metadata node on another host, and then remove one from this host")
                    .run("meta --help")
            }),
        ),
        Reported::ChunksNeedOneDomain(exposure) => exposed_chunks(*exposure, summary),
        Reported::MajorityInOneDomain(kind, name) if name.is_empty() => (
            format!(
                "the cluster may stop without one {0}, because metadata nodes have no known {0}",
                kind.word()
            ),
            if summary.level < FormatLevel::RELEASE_0_5 {
                advise("finish the upgrade, so that machines without disks report their location")
                    .run("upgrade status")
            } else {
                advise(format!(
                    "set {} in machine.toml on their machines, and restart the service",
                    kind.word()
                ))
                .run("nodes")
            },
        ),
        Reported::MajorityInOneDomain(kind, name) => (
            format!(
                "the cluster would stop without the {} \"{name}\", because the remaining metadata \
                 nodes are not a majority",
                kind.word()
            ),
            regrow(*kind, MACHINES_MIN, summary).unwrap_or_else(|| {
                advise("add a metadata node elsewhere, and then remove one there")
                    .run("meta --help")
            }),
        ),
        Reported::StorageNodesUnchecked(nodes) => (
            format!("the copies on {} are not confirmed yet", storage_names(nodes, summary)),
            advise(
                "wait, and do not stop any other node: each node checks its disk after it starts",
            ),
        ),
        Reported::JournalsWaiting(journals) => journals_waiting(journals),
        Reported::NoRecentBackup => no_recent_backup(summary),
        Reported::MetadataDisksFull(nodes) => (
            format!("almost no disk space is left on {}", metadata_names(nodes)),
            advise(
                "free up space there: uploads need free space on a majority of metadata nodes, \
                 and a node stops when its disk is full",
            ),
        ),
        Reported::MetadataDisksLow(nodes) => (
            format!("the metadata is outgrowing the disk space on {}", metadata_names(nodes)),
            advise(
                "free up space there, or enlarge the disk, before the metadata grows by a fifth",
            ),
        ),
        Reported::StorageDisksFull(nodes) => (
            format!("no free space is left on {}", storage_names(nodes, summary)),
            free_space(summary),
        ),
        Reported::DrainStuck(reason) => {
            (format!("a drain cannot continue: {reason}"), stuck_drain(summary))
        }
        Reported::RepairIndexIncomplete(groups) => (
            format!(
                "a metadata index is missing {}, so lost copies are detected late",
                count(*groups, "group of chunks", "groups of chunks")
            ),
            advise("this is a bug: keep the metadata leader's log, and report it"),
        ),
        Reported::RevocationsFull => (
            "the revocation list is full, so no key can be revoked and no user removed".to_owned(),
            advise("create a new authority, and reissue all certificates").run("certs ca --help"),
        ),
        Reported::SessionsNearlyFull(sessions) => (
            format!(
                "{sessions} of {SESSIONS_MAX} sessions are in use, so mounts may be unable to \
                 take locks"
            ),
            advise("end the sessions that are not needed; list them").run("locks"),
        ),
        Reported::AccessSecretLost => (
            "the secret behind S3 access keys was lost in a recovery, so the keys are refused, as \
             are sign-ins to the console with a provider"
                .to_owned(),
            advise("replace the keys and add the providers again, or import the exported secret")
                .run("s3 secret import s3.secret"),
        ),
        Reported::FewMetadataNodes(nodes) => (
            format!(
                "the cluster has only {}, so a single failure stops it",
                count(*nodes, "metadata node", "metadata nodes")
            ),
            advise(format!("for production, run {MACHINES_MIN} metadata nodes on different hosts")),
        ),
        Reported::SingleCopies => (
            "files with a single copy are lost if that disk fails".to_owned(),
            advise("if that is not intended, give them more copies").run("replication --help"),
        ),
        Reported::SpaceLow => (
            format!("less than {SPACE_LOW_PERCENT} % of the space for files is free"),
            free_space(summary),
        ),
        Reported::TrashAtRisk => (
            "storage nodes are low on space, so deleted files may be freed early".to_owned(),
            advise("restore what you still need now, or add a disk; list the trash")
                .run("list --deleted"),
        ),
        Reported::TrashFreedEarly => (
            "deleted files were freed early, because storage nodes were low on space".to_owned(),
            advise("add a disk to keep them for longer; see how many were freed").run("events"),
        ),
        Reported::NoSpaceForRepair(kind, shortfall) => (
            format!(
                "if a {} fails, the others will be {shortfall} short of the space to repair all \
                 its data",
                kind.word()
            ),
            advise("add disks or a host; see how full the disks are").run("nodes"),
        ),
        Reported::QuotasNearlyFull(quotas) => (
            format!("{} full or nearly full", count(*quotas, "quota is", "quotas are")),
            advise("raise the limits, or have the users delete files; list the quotas")
                .run("quota"),
        ),
        Reported::ClocksDisagree(node, difference) => (
            format!(
                "the clock of {} differs from that of other metadata nodes by {}",
                NodeName::metadata(*node),
                span(*difference)
            ),
            advise(SYNCHRONISE_CLOCKS),
        ),
        Reported::ClientClockDiffers(difference) => (
            format!("the cluster's clock differs from this machine's by {}", span(*difference)),
            advise(SYNCHRONISE_CLOCKS),
        ),
        Reported::SnapshotsLate(roots) => (
            format!("{} missed a snapshot", count(*roots, "schedule has", "schedules have")),
            advise(
                "check the leader's clock, and release held snapshots if there are too many; list \
                 them",
            )
            .run("snapshot list"),
        ),
        Reported::MirrorKeepsAccess(root) => {
            let status = summary.mirrors.iter().find(|mirror| mirror.place.root == *root);
            let name = status.map_or("a directory".to_owned(), mirror_name);
            (
                format!("the mirror of {name} still gives access that its source has revoked"),
                advise("review the changes and apply them; make any refused withdrawals yourself")
                    .with_command(mirror_command("prepare", status)),
            )
        }
        Reported::TargetLags(name, progress) => {
            let behind = format!("the target {name} is {} behind", span(progress.lag));
            match &progress.fault {
                Some(fault @ dfs_core::wire::metadata::DeliveryFault::Owner(_)) => (
                    format!("{behind}: {fault}"),
                    advise(advice!(
                        "give the right back, or use {} or {} on that user's directories; list them",
                        "notify on",
                        "notify off"
                    ))
                    .run("notify list"),
                ),
                Some(fault) => (
                    format!("{behind}: {fault}"),
                    advise(advice!(
                        "fix its receiver, or change it with {}; see its state",
                        "notify add"
                    ))
                    .run("notify list"),
                ),
                None => (
                    format!("{behind}: it accepts events more slowly than they arrive"),
                    advise(advice!("speed up its receiver, or raise {}", "notify add --batch")),
                ),
            }
        }
        Reported::TargetMissedEvents(name) => (
            format!("the target {name} has missed events in the last day, and was told so"),
            advise("let its receiver list the directories again; list them").run("notify list"),
        ),
        Reported::AuditLogFails(node) => (
            format!("{} cannot write its audit log", NodeName::metadata(*node)),
            advise("the node's log says why; it catches up by itself afterwards"),
        ),
        Reported::MirrorFaulty(root, fault) => {
            let status = summary.mirrors.iter().find(|mirror| mirror.place.root == *root);
            mirror_fault(status, *fault)
        }
        Reported::WastefulFiles(quotas, files) => {
            let names = files.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            let worst =
                if names.is_empty() { String::new() } else { format!("; most affected: {names}") };
            let quotas = count(*quotas, "quota", "quotas");
            (
                format!(
                    "edited files hold so much unused data that writes under {quotas} may \
                     fail{worst}"
                ),
                advise(
                    "write to these files again, which merges them, or raise the limit; list the \
                     quotas",
                )
                .run("quota"),
            )
        }
        Reported::StorageNodesDraining(nodes) => (
            format!(
                "the drain of {} is in progress, or has not been followed by a removal",
                storage_names(nodes, summary)
            ),
            advise_on_first(
                nodes,
                summary,
                "remove a drained node, so that freeing space does not wait for it; see what is \
                 left",
                "why",
            ),
        ),
        Reported::StorageNodesSlow(nodes) => (
            format!("other nodes report {} as slow", storage_names(nodes, summary)),
            advise_on_first(
                nodes,
                summary,
                "check the disk and the network; see the reports",
                "nodes",
            ),
        ),
        Reported::StorageDiskErrors(nodes) => (
            format!(
                "disk errors or corrupt data were detected on {}",
                storage_names(nodes, summary)
            ),
            advise_on_first(
                nodes,
                summary,
                "repair replaces the copies; replace the disk if it happens again; see the details",
                "why",
            ),
        ),
        Reported::ParityDisputed(nodes) => (
            format!(
                "{} computed different results for the same stripe in the last day; none of them \
                 were stored",
                storage_names(nodes, summary)
            ),
            advise("test the memory of these hosts; if one is reported repeatedly, drain it")
                .run("drain --help"),
        ),
        Reported::CodingHeldBack(obstacle) => (
            format!("erasure coding is not converting any data: {obstacle}"),
            advise("see what is pending").run("erasure status"),
        ),
        Reported::UpgradeNotFinalized(level) => (
            format!(
                "the cluster is at format level {}, but its leader's build supports {level}",
                summary.level
            ),
            advise("finalize the upgrade when all nodes run the new release; see which do")
                .run("upgrade status"),
        ),
    }
}

/// Returns a remedy whose command is `dfs-cli VERB NODE`, for the first of `nodes`.
fn advise_on_first(
    nodes: &[NodeId],
    summary: &ClusterSummary,
    advice: &str,
    verb: &'static str,
) -> Remedy {
    match nodes.first() {
        Some(node) => {
            advise(advice).with_command(ShellCommand::dfs(verb).operand(summary.label(*node)))
        }
        None => advise(advice),
    }
}

/// Returns the message and the remedy for a storage node whose disk has failed.
fn failed_disk(node: NodeId, summary: &ClusterSummary) -> (String, Remedy) {
    let Some(disk) = summary.disks.get(&node) else {
        let message = format!("the disk of {} has failed", NodeName::storage(node));
        return (message, advise("replace it").run("disks replace --help"));
    };

    let advice =
        format!("mount a new disk there, or the old one if it works; then, on {}", disk.host);
    let command = ShellCommand::dfs("disks replace").local_path(&disk.disk.directory);
    (disk_failure(disk), advise(advice).with_command(command))
}

/// Returns the message and the remedy for S3 gateways that are down.
fn gateways_down(nodes: &[NodeId], summary: &ClusterSummary) -> (String, Remedy) {
    let gateways = summary.gateways.iter().filter(|gateway| nodes.contains(&gateway.address.node));
    let names = list(
        gateways
            .map(|gateway| format!("gateway-{} on {}", gateway.address.node, gateway.host))
            .collect(),
    );

    let remedy =
        advise("start or restart the service on that machine; check it there").run("doctor");
    (format!("no S3 requests are served by {names}"), remedy)
}

/// Returns the message and the remedy for an S3 gateway that keeps refusing requests.
fn overloaded_gateway(name: &str, limit: GatewayLimit) -> (String, Remedy) {
    let advice = match limit {
        GatewayLimit::Memory => "raise its `memory_bytes`, or add a gateway",
        GatewayLimit::Requests => "raise its `max_connections`, or add a gateway",
        GatewayLimit::SignedChunks => "have them use HTTPS without signed chunks, or add a gateway",
        GatewayLimit::Unsigned => "limit their request rate with a proxy, or add a gateway",
        GatewayLimit::Leader => "have them send fewer concurrent requests",
    };

    (
        format!("gateway-{name} keeps refusing requests with SlowDown: {}", limit.reason()),
        advise(format!("its log names the clients; {advice}")),
    )
}

/// Returns the message and the remedy for a metadata backup that is missing or too old.
fn journals_waiting(journals: &[WaitingJournal]) -> (String, Remedy) {
    let describe = |WaitingJournal { journal, file, nodes }: &WaitingJournal| {
        let names: Vec<String> =
            nodes.iter().map(|node| NodeName::storage(*node).to_string()).collect();
        let awaited =
            if names.is_empty() { "a disk with free space".into() } else { names.join(" and ") };
        format!("journal {journal} of inode {file} waits for {awaited}")
    };
    let waits: Vec<String> = journals.iter().map(describe).collect();

    let message =
        format!("files cannot be used until their synced writes are stored: {}", waits.join("; "));
    let advice = advice!(
        "start the storage nodes, or add a disk; {} gives up the writes that cannot be read",
        "abandon --journal NUMBER"
    );
    (message, advise(advice))
}

fn no_recent_backup(summary: &ClusterSummary) -> (String, Remedy) {
    let message = match summary.backup_age_ms {
        Some(_) if summary.backups > 0 => {
            "too few hosts or disks have a recent metadata backup, so no space is freed".to_owned()
        }
        Some(age_ms) => format!(
            "the latest metadata backup is {} old, and freeing space requires a newer one",
            rough_time(age_ms)
        ),
        None => {
            "no storage node reports a metadata backup, and freeing space requires one".to_owned()
        }
    };

    let advice = "if this persists, read the storage nodes' logs, and check `backups` in their \
                  data directories; take a backup manually";
    (message, advise(advice).run("meta backup metadata.backup"))
}

/// Returns the message and the remedy for a host outage. `members` are its metadata nodes.
fn host_down(HostOutage { host, disks, members, repair_in }: &HostOutage) -> (String, Remedy) {
    let members = if members.is_empty() {
        String::new()
    } else {
        format!(" and {}", metadata_names(members))
    };
    let repair = match repair_in {
        Some(delay) => format!("repair will wait for it for another {}", span(*delay)),
        None => "repair replaces its copies where there is free space".to_owned(),
    };

    (
        format!(
            "the host {host} is down, with {}{members}; {repair}",
            count(*disks, "disk", "disks")
        ),
        advise(
            "start it or its service, and do not stop any other host; if it will not return, see \
             how to remove it",
        )
        .run("nodes remove --help"),
    )
}

/// Formats a duration in whole minutes, or in whole hours if it is two hours or longer.
fn rough_time(time_ms: u64) -> String {
    let minutes = time_ms / 60_000;
    if minutes < 120 {
        count(minutes, "minute", "minutes")
    } else {
        count(minutes / 60, "hour", "hours")
    }
}

/// Returns advice on freeing space on storage nodes.
///
/// The command only lists candidates, because a suggested command must never destroy data.
fn free_space(summary: &ClusterSummary) -> Remedy {
    let add_disk = advice!("add a disk with {}", "disks add");
    // Mention deleted data whose space cannot be freed yet, and why.
    let pending = match (summary.pending_deletion_bytes, summary.freeing_waits) {
        (bytes @ 1.., Some(wait)) => {
            format!("freeing {} is waiting for {wait}; for more space, ", ByteCount(bytes))
        }
        (0, _) | (_, None) => String::new(),
    };

    // Point to the snapshots or the trash, whichever uses more space.
    if summary.snapshot_bytes > summary.restorable_bytes {
        let size = ByteCount(summary.snapshot_bytes);
        advise(advice!("{pending}{}, or delete snapshots, which hold {size}; list them", add_disk))
            .run("snapshot list")
    } else if summary.restorable_bytes > 0 {
        let size = ByteCount(summary.restorable_bytes);
        advise(advice!(
            "{pending}{}, or {} deleted files, which take up {size}; list them",
            add_disk,
            "purge"
        ))
        .run("list --deleted")
    } else {
        advise(advice!(
            "{pending}{}, or delete files and {} them; see what uses the space",
            add_disk,
            "purge"
        ))
        .run("du")
    }
}

/// Returns the remedy for a cluster that refuses uploads for this reason.
fn refused_uploads(reason: &Refusal, summary: &ClusterSummary) -> Remedy {
    match reason {
        Refusal::MajorityNeeded { .. } if summary.has(ProblemKind::MetadataDiskHangs) => {
            advise("fix the metadata disk that hangs, and start any metadata nodes that are down")
        }
        Refusal::MajorityNeeded { .. } => {
            advise("start the metadata nodes that are down, or wait for those that are catching up")
        }
        Refusal::MetadataFull => advise(
            "free up space on the metadata nodes' disks, and start any that are down; reads and \
             deletes still work",
        ),
        Refusal::QuotaExceeded(_) => {
            advise("raise the root directory's quota, or delete files; list the quotas")
                .run("quota")
        }
        Refusal::DisksFull { .. } | Refusal::DisksFullWithSnapshots { .. } => free_space(summary),
        _ => advise("start the storage nodes that are down, or add nodes; see their state")
            .run("nodes"),
    }
}

/// Returns the remedy for a storage node's drain that makes no progress.
fn stuck_drain(summary: &ClusterSummary) -> Remedy {
    if summary.has(ProblemKind::StorageDisksFull) {
        return free_space(summary);
    }
    advise("start the storage nodes that are down, add one, or cancel the drain; see their state")
        .run("nodes")
}

/// Returns the remedy for a poor spread, if fewer than the `needed` domains of this kind are left.
///
/// Such a cluster has the problem only because it had more domains before nodes were removed.
fn regrow(kind: DomainKind, needed: u64, summary: &ClusterSummary) -> Option<Remedy> {
    let advice = format!(
        "add nodes in another {}; if the cluster is meant to be this small, set warn_if_shrunk to 0",
        kind.word()
    );
    let is_too_small = (summary.domains[kind as usize] as u64) < needed;
    let can_accept = summary.level >= SettingKey::WarnIfShrunk.level();
    (is_too_small && can_accept).then(|| advise(advice).run("settings"))
}

/// Describes chunks that depend on one zone, rack or host.
fn exposed_chunks(exposure: Exposure, summary: &ClusterSummary) -> (String, Remedy) {
    let domain = exposure.kind.word();
    let noun = if exposure.is_coded { "coded chunk" } else { "chunk" };
    let chunks = count(exposure.chunks, noun, &format!("{noun}s"));

    let remedy = if let Some(remedy) = regrow(exposure.kind, 2, summary) {
        remedy
    } else if exposure.is_coded {
        advise(format!(
            "repair spreads them if {} {domain}s have {PARITY_SHARDS} disks with free space each; \
             otherwise add disks, or turn erasure coding off",
            SHARDS / PARITY_SHARDS
        ))
        .run("erasure status")
    } else if summary.repair.balance.state == BalanceState::Off {
        advise("rebalancing would spread them; set rebalance_mib_per_s above 0").run("settings")
    } else {
        advise(format!("rebalancing spreads them if another {domain} has free space"))
            .run("rebalance")
    };
    (format!("{chunks} would not survive the loss of one {domain}"), remedy)
}

/// Describes a cluster that has too few machines to survive the loss of one.
fn incomplete(metadata_nodes: u64, storage_hosts: u64) -> (String, Remedy) {
    let missing_nodes = MACHINES_MIN.saturating_sub(metadata_nodes);
    let missing_hosts = MACHINES_MIN.saturating_sub(storage_hosts);

    let mut needs = Vec::new();
    if missing_nodes > 0 {
        needs.push(count(missing_nodes, "more metadata node", "more metadata nodes"));
    }
    if missing_hosts > 0 {
        needs.push(count(missing_hosts, "more machine with disks", "more machines with disks"));
    }

    // Suggest an invitation for the missing metadata nodes first, with one use for each machine.
    let (role, uses) =
        if missing_nodes > 0 { ("metadata", missing_nodes) } else { ("storage", missing_hosts) };
    (
        format!(
            "to survive the loss of any one machine, the cluster needs {}",
            needs.join(" and ")
        ),
        advise(advice!(
            "run {} on each new machine; create the invitation",
            "join INVITATION --data DIR"
        ))
        .with_command(
            ShellCommand::dfs("invite")
                .operand(role.to_string())
                .option("--uses", uses.to_string()),
        ),
    )
}

/// Returns the remedy for under-replicated chunks.
fn missing_copies(summary: &ClusterSummary) -> Remedy {
    // Find the reason that blocks the most chunks, ignoring chunks that are already lost.
    let is_lost = |reason| matches!(reason, WaitReason::NoCopyLeft | WaitReason::LastCopyBad);
    let obstacles = summary
        .repair
        .held_back
        .iter()
        .filter(|(reason, _)| reason.is_stuck() && !is_lost(**reason));
    let reason = obstacles.max_by_key(|(_, chunks)| **chunks).map(|(reason, _)| *reason);

    // If disks are full although all nodes are alive, blame the lack of space, unless repair is
    // making progress or has no replica to copy from.
    let all_nodes_alive = summary.storage_alive == summary.storage_nodes;
    let needs_space = match reason {
        Some(reason) => reason != WaitReason::NoSource,
        None => summary.repair.copies_under_way == 0,
    };
    if summary.has(ProblemKind::StorageDisksFull) && all_nodes_alive && needs_space {
        let remedy = free_space(summary);
        return Remedy {
            advice: advice!("disks are full, and repair needs free space: {}", remedy.advice),
            ..remedy
        };
    }

    if all_nodes_alive && summary.storage_nodes < summary.replication.into() {
        return advise("each copy needs a storage node of its own: add machines or disks");
    }

    let advice = match reason {
        None => "wait for repair, and do not stop any other node".to_owned(),
        Some(WaitReason::Maintenance) => {
            "start the node that is in maintenance, or end its maintenance".to_owned()
        }
        Some(WaitReason::HostAway) => {
            "repair is waiting for a host that is expected back; do not stop any other host"
                .to_owned()
        }
        Some(reason @ WaitReason::NoSource) => format!("{reason}: start them"),
        Some(reason) => format!("{reason}: start the storage nodes that are down, or add one"),
    };
    advise(advice + "; list the files").run("fsck")
}

/// Describes the metadata nodes that do not replicate or do not vote.
fn degraded_members(nodes: u64, summary: &ClusterSummary) -> (String, Remedy) {
    let names = metadata_names(
        &summary.degraded_members().map(|node| node.address.node).collect::<Vec<_>>(),
    );
    let is_catching_up = summary.degraded_members().all(MetadataNodeInfo::is_catching_up);
    let state = if is_catching_up { "catching up" } else { "not replicating or not voting" };
    let message =
        format!("{} {state}: {names}", count(nodes, "metadata node is", "metadata nodes are"));

    let remedy = match summary.degraded_members().find(|node| !node.responds()) {
        Some(node) => {
            advise(format!("{}, and do not stop any other metadata node", revival(node, summary)))
        }
        None => advise(
            "do not stop any other metadata node until all have caught up; see their progress",
        )
        .run("nodes"),
    };
    (message, remedy)
}

/// Says how to bring back a metadata node that does not respond.
fn revival(member: &MetadataNodeInfo, summary: &ClusterSummary) -> String {
    let node = member.address.node;
    let name = NodeName::metadata(node);
    let is_full = summary.problems.iter().any(
        |problem| matches!(problem, Reported::MetadataDisksFull(nodes) if nodes.contains(&node)),
    );

    if member.fault.is_some() {
        format!("fix the fault of {name}")
    } else if is_full {
        free_member_disk(name)
    } else {
        format!("start {name} (its log says why if it exited)")
    }
}

/// Returns the advice for a metadata node that has stopped because its disk is full.
pub(super) fn free_member_disk(node: impl std::fmt::Display) -> String {
    format!("free up space on the full disk of {node}, then start it unless its service does")
}

/// Describes the fault of one metadata node.
fn faulty_member(node: NodeName, fault: MemberFault) -> (String, Remedy) {
    match fault {
        MemberFault::DiskHangs => (
            format!("{node} cannot store log entries: its disk is hanging"),
            advise("check or replace its disk, and do not stop any other metadata node"),
        ),
        MemberFault::DiskFailed => (
            format!("{node} {fault}"),
            advise("mount its disk if it still has the data; otherwise, on its machine")
                .with_command(ShellCommand::dfs("disks replace").operand(node.to_string())),
        ),
        MemberFault::WrongClock => (format!("{node} {fault}"), advise(SYNCHRONISE_CLOCKS)),
        MemberFault::Stalled => (
            format!("{node} is responding, but is not storing log entries"),
            advise("read its log"),
        ),
        MemberFault::HasLostEntries => (
            format!(
                "{node} has committed changes that the leader does not have, and may hold the \
                 only copy of them"
            ),
            advise("keep its data directory, and recover the metadata").run(RECOVER),
        ),
        MemberFault::RunsTwice(address) => (
            format!("{node} is running twice"),
            advise(format!("stop the process at {address}, which has no vote")),
        ),
    }
}

/// Returns a message that lists the degraded storage nodes, and the remedy for the worst one.
///
/// The summary lists the worst node first.
fn degraded_storage(summary: &ClusterSummary) -> (String, Remedy) {
    let nodes: Vec<&UnhealthyNode> = summary.degraded_storage().collect();
    let name = |node: &UnhealthyNode| summary.label(node.address.node);

    let message = list(
        nodes
            .iter()
            .map(|node| format!("{} {}", name(node), StorageFault::of(node).state))
            .collect(),
    );
    let more =
        if summary.storage_troubled_more > 0 { "; other nodes have problems too" } else { "" };

    let advice = |node: &UnhealthyNode| StorageFault::of(node).advice;
    let remedy = match nodes[..] {
        [] => advise("see the state of all nodes").run("nodes"),
        [node] => advise(format!("{}; see the details", advice(node)))
            .with_command(ShellCommand::dfs("why").operand(name(node))),
        [node, ..] => advise(format!("begin with {}: {}; see all nodes", name(node), advice(node)))
            .run("nodes"),
    };
    (message + more, remedy)
}

/// The phrases that describe a degraded storage node.
struct StorageFault {
    /// The words after the node's name, such as `is dead`.
    state: &'static str,
    advice: &'static str,
}

impl StorageFault {
    /// Chooses the phrases for the node's most serious fault.
    fn of(node: &UnhealthyNode) -> StorageFault {
        let (state, advice) = match node.health {
            Health::Dead => (
                "is dead",
                "start it again (its log says why if it exited), or remove it if it will not return",
            ),
            Health::Suspect => ("is silent", "start it if it is down; otherwise check its network"),
            _ if node.unreachable.is_some() => {
                ("is unreachable from other nodes", "check its network and firewall")
            }
            _ => ("is read-only", "its disk has failed or is hanging: check or replace it"),
        };
        StorageFault { state, advice }
    }
}

fn storage_names(nodes: &[NodeId], summary: &ClusterSummary) -> String {
    list(nodes.iter().map(|node| summary.label(*node)).collect())
}

fn metadata_names(nodes: &[NodeId]) -> String {
    list(nodes.iter().map(|node| NodeName::metadata(*node).to_string()).collect())
}

/// Lists the unhealthy metadata nodes that match `is_listed`.
fn member_names(summary: &ClusterSummary, is_listed: fn(&MetadataNodeInfo) -> bool) -> String {
    let nodes = summary.metadata_troubled.iter().filter(|node| is_listed(node));
    list(nodes.map(|node| NodeName::metadata(node.address.node).to_string()).collect())
}

/// Joins the first few items with commas, and summarises the rest as `and N more`.
fn list(mut items: Vec<String>) -> String {
    if items.len() > NAMED_NODES_MAX {
        let more = items.split_off(NAMED_NODES_MAX).len();
        items.push(format!("and {more} more"));
    }
    items.join(", ")
}

/// Says which key expires, and when.
fn key_expiry_message(keys: &ExpiringKeys) -> String {
    let ExpiringKeys { key, holder, expiry, .. } = keys;
    let verb = match (expiry.has_passed, expiry.is_estimate) {
        (false, false) => "expires",
        (false, true) => "may expire",
        (true, false) => "expired",
        (true, true) => "may have expired",
    };

    let message = format!("the key {key} of {holder} {verb} at {}", rfc3339(expiry.time));
    if keys.count > 1 { format!("{message} (one of {} such keys)", keys.count) } else { message }
}

/// Says how to renew or replace a key.
fn key_expiry_advice(keys: &ExpiringKeys) -> &'static str {
    let has_expired = keys.expiry.has_passed && !keys.expiry.is_estimate;
    match (keys.is_mirror, has_expired) {
        (false, false) => {
            "run any command with that key to renew it, or revoke it if it is obsolete"
        }
        (false, true) => "invite its owner again, or revoke it if it is obsolete",
        (true, false) => {
            "start or upgrade the machine that has this mirror key, or revoke it if it is obsolete"
        }
        (true, true) => "run `mirror allow` and `mirror add` again, or revoke it if it is obsolete",
    }
}
