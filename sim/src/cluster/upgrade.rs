//! An upgrade to the imagined next release, which has [`FormatLevel::TRIAL`].
//!
//! Nodes change between both builds, until all have the new one and the operator finalizes. Clients keep the old build.

use crate::check::verdict::{AnyError, Failure, Verdict};
use crate::cluster::fault::{Fault, FaultKind};
use crate::cluster::test_cluster::TestCluster;
use crate::cluster::{Member, NodeName};
use crate::workload::checked_user::CheckedUser;
use crate::world::random::Random;
use dfs_client::ClientError;
use dfs_core::format::{FormatLevel, LevelRange};
use dfs_core::refusal::Refusal;
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::wire::metadata::{AddUser, Decision, SetNote};
use dfs_engine::directory_level::DirectoryLevel;
use dfs_transport::exchange::CallError;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Name of the guarantee that nothing uses a format level before all nodes support it and the operator has asked for it.
pub const LEVEL_WAITS: &str = "level-waits-for-finalize";
/// Name of the guarantee that a finalized cluster has the new level everywhere.
pub const LEVEL_IS_KEPT: &str = "level-is-kept";

/// The user whose record gets the field of the trial level.
const NOTED: &str = "noted";
/// Maximum time until every node has stored a new level.
const STORED_WITHIN: Duration = Duration::from_secs(30);

/// The operator of an upgrade.
pub struct Upgrade<'u> {
    operator: CheckedUser<'u>,
    random: Random,
    /// Number of rounds with mixed builds that are left. Afterwards, all nodes get the new one.
    mixed_rounds: u64,
    has_old_builds: bool,
    /// The note that was set last.
    note: u64,
}

impl<'u> Upgrade<'u> {
    /// Begins with the old build on all nodes.
    pub async fn start(operator: CheckedUser<'u>, random: Random, mixed_rounds: u64) -> Result<Upgrade<'u>, AnyError> {
        let add = operator.user.new_key().await?.of(AddUser { name: NOTED.to_owned(), home: None });
        operator.user.ask(&add).await.map_err(|rejection| rejection.error)?;
        Ok(Upgrade { operator, random, mixed_rounds, has_old_builds: true, note: 0 })
    }

    /// Restarts some nodes with the other build. At least one has the old build until the last mixed round is over.
    pub async fn replace_builds(&mut self, cluster: &mut TestCluster) -> Verdict {
        let nodes = cluster.cluster.names();
        let behind = self.random.pick(&nodes).copied();
        self.has_old_builds = self.mixed_rounds > 0;
        self.mixed_rounds = self.mixed_rounds.saturating_sub(1);
        for node in nodes {
            let is_old = self.has_old_builds && (Some(node) == behind || self.random.chance(250_000));
            replace_build(cluster, node, if is_old { LevelRange::default() } else { LevelRange::WITH_TRIAL }).await?;
        }
        cluster.until_whole(self.operator.user).await.map(drop)
    }

    /// Tries to finalize and to use the new level, while faults may let both fail.
    pub async fn try_level(&mut self) -> Verdict {
        let admin = self.operator.user.client().admin();
        sleep(Duration::from_millis(self.random.within(0..=20_000))).await;
        let raised = admin.raise_level(FormatLevel::TRIAL).await;
        let change = SettingChange { key: SettingKey::TrialNoteMax, value: self.random.within(1_000..=2_000) };
        let changed = admin.change_settings(vec![change]).await;
        self.operator.shared.tally.checked(LEVEL_WAITS, u64::from(self.has_old_builds));
        match (&raised, &changed) {
            (Ok(_), _) | (_, Ok(_)) if self.has_old_builds => fail(LEVEL_WAITS, format!("{raised:?}, {changed:?}")),
            (Ok(_), Err(ClientError::Refused(refusal @ Refusal::LevelTooLow { .. }))) => fail(LEVEL_IS_KEPT, refusal),
            _ => Ok(()),
        }
    }

    /// Checks the level of a healthy cluster and of its data directories. Finalizes first, if all nodes have the new build.
    pub async fn check(&mut self, cluster: &TestCluster) -> Verdict {
        let (user, admin) = (self.operator.user, self.operator.user.client().admin());
        if !self.has_old_builds {
            admin.raise_level(FormatLevel::TRIAL).await?;
        }
        let set = user.new_key().await?.of(SetNote { user: NOTED.to_owned(), note: self.note + 1 });
        let (guarantee, level) = match user.ask(&set).await.map_err(|rejection| rejection.error) {
            Err(CallError::Refused(Refusal::LevelTooLow { .. })) if self.has_old_builds => {
                (LEVEL_WAITS, FormatLevel::NEWEST)
            }
            Ok(before) if !self.has_old_builds && before == self.note => (LEVEL_IS_KEPT, FormatLevel::TRIAL),
            other => return fail(LEVEL_IS_KEPT, format!("the note was {}, and setting it gave {other:?}", self.note)),
        };
        self.note += u64::from(!self.has_old_builds);
        self.operator.shared.tally.checked(guarantee, 1);
        for (_, event) in admin.events(0).await? {
            if matches!(&event.decision, Decision::SettingsChanged { changes, .. } if changes.iter().any(|change| change.key == SettingKey::TrialNoteMax))
            {
                return fail(LEVEL_WAITS, format!("a client of the old release has received {event:?}"));
            }
        }
        let began = Instant::now();
        for member in cluster.cluster.members() {
            while stored_level(member)? != level {
                if began.elapsed() > STORED_WITHIN {
                    return fail(guarantee, format!("the directory of {} does not have level {level}", member.name()));
                }
                sleep(Duration::from_secs(1)).await;
            }
        }
        Ok(())
    }
}

/// Restarts a node with a build of these levels, unless it has one.
pub async fn replace_build(cluster: &mut TestCluster, node: NodeName, levels: LevelRange) -> Verdict {
    if cluster.cluster.member(node)?.build.levels != levels {
        cluster.inject(Fault::new(FaultKind::Stop, node)).await?;
        cluster.cluster.member_mut(node)?.build.levels = levels;
        cluster.recover(node).await?;
    }
    Ok(())
}

/// Returns the level that a data directory would have after a power cut.
fn stored_level(member: &Member) -> Result<FormatLevel, AnyError> {
    Ok(DirectoryLevel::open(member.machine().disk().durable_copy().mount(), LevelRange::WITH_TRIAL)?.get())
}

fn fail(guarantee: &'static str, detail: impl ToString) -> Verdict {
    Err(Failure::correctness(guarantee, detail.to_string()).into())
}
