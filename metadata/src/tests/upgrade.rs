//! Commands, records and settings follow the cluster's format level.

use super::*;
use crate::cluster::request;
use crate::state::{CLUSTER, USERS};
use dfs_core::format::build::Build;
use dfs_core::format::{Added, FormatLevel, LevelRange};
use dfs_core::model::{
    AddUser, ChangeSettings, NodeMode, RaiseLevel, SetBucketLimit, SetNodeMode, SetNote,
};
use dfs_core::settings::{SettingChange, SettingKey};
use dfs_core::types::id::NodeName;

const RAISE: RaiseLevel = RaiseLevel { level: FormatLevel::TRIAL };

/// Restarts a storage node with a build that supports these format levels.
fn restart(
    machine: &mut Machine,
    node: u64,
    boot: u128,
    levels: LevelRange,
) -> Result<Incarnation, Refusal> {
    let address = SocketAddr::from(([10, 0, 0, 1], 7000));
    let build = Build { levels, ..Build::default() };
    let boot = BootId(boot);
    let store = StoreId(node.into());
    let location = Default::default();
    machine.apply(RegisterNode {
        class: Default::default(),
        node: NodeId(node),
        boot,
        store,
        address,
        location,
        build,
    })
}

/// Returns the refusal for a storage node that lacks the test-only format level `TRIAL`.
fn unsupported_by<T>(node: u64) -> Result<T, Refusal> {
    let unsupported = LevelRange::default().check(FormatLevel::TRIAL).unwrap_err();
    Err(Refusal::LevelUnsupported { node: NodeName::storage(NodeId(node)), unsupported })
}

#[test]
fn the_level_rises_only_when_every_node_that_is_not_removed_supports_it() {
    let mut machine = Machine::with_nodes(4);
    // `RAISE` asks for the test-only level `TRIAL`. Each attempt names the first node that lacks
    // it.
    for node in 1..=3 {
        assert_eq!(machine.once(RAISE), unsupported_by(node));
        restart(&mut machine, node, 10, LevelRange::WITH_TRIAL).unwrap();
    }
    assert_eq!(
        (machine.once(RAISE), format_level(&machine.state).unwrap()),
        (unsupported_by(4), FormatLevel::NEWEST)
    );

    machine.once(SetNodeMode { node: NodeId(4), mode: NodeMode::Removed }).unwrap();
    assert_eq!([machine.once(RAISE), machine.once(RAISE)], [Ok(true), Ok(false)]);
    // The level never goes down, and a node with an older build can no longer register.
    assert_eq!(machine.once(RaiseLevel { level: FormatLevel::OLDEST }), Ok(false));
    assert_eq!(format_level(&machine.state).unwrap(), FormatLevel::TRIAL);

    assert_eq!(restart(&mut machine, 1, 11, LevelRange::default()), unsupported_by(1));
}

/// Commands, settings and record fields of a newer format level are written only after the cluster
/// is raised to it.
#[test]
fn nothing_of_a_level_is_written_before_the_cluster_has_it() {
    let mut machine = Machine::with_nodes(0);
    let user = || "alice".to_owned();
    let row = |machine: &Machine| machine.state.pairs[&USERS.encode(&user())].clone();
    let settings =
        |machine: &Machine| Vec::from(CLUSTER.referred(&machine.state, ()).unwrap().settings).len();
    let settings_before = Vec::from(dfs_core::settings::ClusterSettings::default()).len();
    // The user's encoded record, with a limit of 7 buckets. The test-only level `TRIAL` adds a
    // field.
    let old_row = vec![1, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    let limit = ChangeSettings {
        changes: vec![SettingChange { key: SettingKey::TrialNoteMax, value: 50 }],
    };
    let too_low = Refusal::LevelTooLow { needed: FormatLevel::TRIAL, level: FormatLevel::NEWEST };

    machine.once(AddUser { name: user(), ..AddUser::default() }).unwrap();
    machine.once(SetBucketLimit { user: user(), buckets: 7 }).unwrap();
    assert_eq!(machine.once(SetNote { user: user(), note: 9 }), Err(too_low.clone()));
    assert_eq!(machine.once(limit.clone()), Err(too_low));
    assert_eq!((row(&machine), settings(&machine)), (old_row.clone(), settings_before));

    machine.once(RAISE).unwrap();
    assert_eq!(row(&machine), old_row, "no record is converted");
    machine.once(limit).unwrap();
    // The next write uses record version 2, and appends the note, capped at the setting's 50.
    assert_eq!(machine.once(SetNote { user: user(), note: 99 }), Ok(0));
    assert_eq!(
        (row(&machine), settings(&machine)),
        (vec![2, 0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 50], settings_before + 1)
    );
}

/// A result that is stored for retries keeps only the fields of the format level at that time.
#[test]
fn a_kept_result_has_the_fields_of_the_level_at_which_it_was_kept() {
    // A result whose second field was added at the trial level.
    type Grown = (u8, Added<{ FormatLevel::TRIAL.0 }, u8>);
    for (level, kept_field) in [(FormatLevel::NEWEST, 0), (FormatLevel::TRIAL, 2)] {
        let mut machine = Machine::with_nodes(0);
        machine.once(RaiseLevel { level }).unwrap();
        let mut tx = Transaction::open(&machine.state).unwrap();
        assert_eq!(tx.state.level, level, "`apply` can choose its behaviour by this level");

        let first = request::once::<Grown>(&mut tx, machine.key(900), |_| Ok((1, 2.into())));
        assert_eq!(query(first), Ok((1, 2.into())));

        // After an upgrade, the retry decodes the stored result. A field that was not stored is 0.
        tx.state.level = FormatLevel::TRIAL;
        let retry =
            request::once::<Grown>(&mut tx, machine.key(900), |_| panic!("it has run twice"));
        assert_eq!(query(retry), Ok((1, kept_field.into())));
    }
}
