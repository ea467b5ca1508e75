//! An upgrade to a fictional next release, which supports [`FormatLevel::TRIAL`].
//!
//! Nodes switch between the old and the new build until all have the new one. Then the operator
//! finalizes the upgrade. Clients keep the old build.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::ClientError;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::model::refusal::Refusal;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::metadata::{AddUser, Decision, SetNote};
use dfs_engine::directory_level;
use dfs_transport::exchange::CallError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that a new format level stays unused until the operator finalizes.
///
/// Finalizing requires that all nodes support the level.
pub const LEVEL_WAITS: &str = "level-waits-for-finalize";
/// Name of the guarantee that a finalized cluster has the new level everywhere.
pub const LEVEL_IS_KEPT: &str = "level-is-kept";

/// The user whose record gets a note, a field that only exists at the trial level.
const NOTE_USER: &str = "noted";
/// The probability that a node runs the old build while builds are mixed, in parts per million.
const OLD_BUILD_PPM: u32 = 250_000;
/// Maximum time until every node has stored a new level.
const STORED_WITHIN: Duration = Duration::from_secs(30);

/// Drives a rolling upgrade as an operator would, and checks the format level.
pub struct Upgrade<'u> {
    operator: CheckedUser<'u>,
    random: Random,
    /// Number of remaining rounds with mixed builds. Afterwards, all nodes get the new build.
    mixed_rounds: u64,
    has_old_builds: bool,
    /// The value last written to the note of [`NOTE_USER`], a field that only the new format has.
    note: u64,
}

impl<'u> Upgrade<'u> {
    /// Prepares the upgrade of a cluster whose nodes all run the old build.
    ///
    /// Adds a user whose record later gets a field of the new format. Old and new builds run side
    /// by side for `mixed_rounds` rounds.
    pub async fn start(
        operator: CheckedUser<'u>,
        random: Random,
        mixed_rounds: u64,
    ) -> Result<Upgrade<'u>, AnyError> {
        let request_key = operator.user.new_request_key().await?;
        let request = request_key.of(AddUser { name: NOTE_USER.to_owned(), ..AddUser::default() });
        operator.user.ask(&request).await.map_err(|rejection| rejection.error)?;
        Ok(Upgrade { operator, random, mixed_rounds, has_old_builds: true, note: 0 })
    }

    /// Chooses a build for each node, and restarts the nodes whose build changes.
    ///
    /// At least one node runs the old build until the last mixed round is over.
    pub async fn replace_builds(&mut self, cluster: &mut TestCluster) -> Verdict {
        let nodes = cluster.cluster.names();
        let straggler = self.random.pick(&nodes).copied();
        self.has_old_builds = self.mixed_rounds > 0;
        self.mixed_rounds = self.mixed_rounds.saturating_sub(1);

        for node in nodes {
            let is_old = self.has_old_builds
                && (Some(node) == straggler || self.random.chance(OLD_BUILD_PPM));
            replace_build(
                cluster,
                node,
                if is_old { LevelRange::default() } else { LevelRange::WITH_TRIAL },
            )
            .await?;
        }

        cluster.until_healthy(self.operator.user).await.map(drop)
    }

    /// Tries to raise the format level, and to change a setting that needs the new level.
    ///
    /// Both must fail while any node runs the old build. After a successful raise, the setting must
    /// not be refused for its level. Other errors are ignored, because faults may be active.
    pub async fn try_level(&mut self) -> Verdict {
        let admin = self.operator.user.client().admin();
        sleep(Duration::from_millis(self.random.within(0..=20_000))).await;

        let raise_result = admin.raise_level(FormatLevel::TRIAL).await;
        let change = SettingChange {
            key: SettingKey::TrialNoteMax,
            value: self.random.within(1_000..=2_000),
        };
        let change_result = admin.change_settings(vec![change]).await;

        self.operator.shared.tally.checked(LEVEL_WAITS, u64::from(self.has_old_builds));
        match (&raise_result, &change_result) {
            (Ok(_), _) | (_, Ok(_)) if self.has_old_builds => {
                fail(LEVEL_WAITS, format!("{raise_result:?}, {change_result:?}"))
            }
            (Ok(_), Err(ClientError::Refused(refusal @ Refusal::LevelTooLow { .. }))) => {
                fail(LEVEL_IS_KEPT, refusal)
            }
            _ => Ok(()),
        }
    }

    /// Checks the format level of a healthy cluster and of its data directories.
    ///
    /// Finalizes the upgrade first if all nodes run the new build.
    pub async fn check(&mut self, cluster: &TestCluster) -> Verdict {
        let user = self.operator.user;
        let admin = self.operator.user.client().admin();
        if !self.has_old_builds {
            admin.raise_level(FormatLevel::TRIAL).await?;
            admin.take_raft_snapshot().await?;
        }

        // Probe the format level with `SetNote`, a request that only the new level allows. It
        // returns the previous note.
        let request = user
            .new_request_key()
            .await?
            .of(SetNote { user: NOTE_USER.to_owned(), note: self.note + 1 });

        // With old builds the request must be refused, and the disks must keep the released level
        // (`NEWEST`). Otherwise it must succeed, and they must reach the new level (`TRIAL`).
        let (guarantee, level) = match user.ask(&request).await.map_err(|rejection| rejection.error)
        {
            Err(CallError::Refused(Refusal::LevelTooLow { .. })) if self.has_old_builds => {
                (LEVEL_WAITS, FormatLevel::NEWEST)
            }
            Ok(old_note) if !self.has_old_builds && old_note == self.note => {
                (LEVEL_IS_KEPT, FormatLevel::TRIAL)
            }
            other => {
                return fail(
                    LEVEL_IS_KEPT,
                    format!("the note was {}, and setting it gave {other:?}", self.note),
                );
            }
        };
        self.note += u64::from(!self.has_old_builds);
        self.operator.shared.tally.checked(guarantee, 1);

        // The client runs the old build, so its events must not mention the new setting.
        for (_, event) in admin.events(0).await? {
            if let Decision::SettingsChanged { changes, .. } = &event.decision
                && changes.iter().any(|change| change.key == SettingKey::TrialNoteMax)
            {
                return fail(
                    LEVEL_WAITS,
                    format!("a client of the old release has received {event:?}"),
                );
            }
        }

        // Wait until every data directory records the expected level.
        let start = Instant::now();
        for member in cluster.cluster.members() {
            while stored_level(member)? != Some(level) {
                if start.elapsed() > STORED_WITHIN {
                    return fail(
                        guarantee,
                        format!("the directory of {} does not have level {level}", member.name()),
                    );
                }
                sleep(Duration::from_secs(1)).await;
            }
        }

        Ok(())
    }
}

/// Restarts a node with a build that supports `levels`, unless it already runs that build.
pub async fn replace_build(
    cluster: &mut TestCluster,
    node: NodeName,
    levels: LevelRange,
) -> Verdict {
    if cluster.cluster.member(node)?.build.levels != levels {
        cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
        cluster.cluster.member_mut(node)?.build.levels = levels;
        cluster.recover(node).await?;
    }
    Ok(())
}

/// Returns the level that a data directory would have after a power cut.
fn stored_level(member: &Member) -> Result<Option<FormatLevel>, AnyError> {
    let disk = member.machine().disk().durable_copy().mount();
    Ok(directory_level::check(&*disk, LevelRange::WITH_TRIAL)?)
}

fn fail(guarantee: &'static str, detail: impl ToString) -> Verdict {
    Err(Failure::correctness(guarantee, detail.to_string()).into())
}
