//! Parsing and validating cluster settings, individually and in combination.

use super::*;
use crate::types::unit::Milliseconds;

fn change(text: &str) -> SettingChange {
    text.parse().unwrap()
}

#[test]
fn the_defaults_agree_with_each_other() {
    assert_eq!(ClusterSettings::default().check(), Ok(()));
}

#[test]
fn the_table_has_every_setting_in_the_order_of_the_keys() {
    // The debug output has one `name: value` for each field. Only `is_encrypted` has no key.
    let debug_text = format!("{:?}", ClusterSettings::default());
    assert_eq!(table::ALL_SETTINGS.len() + 1, debug_text.matches(": ").count(), "{debug_text}");

    for (position, setting) in table::ALL_SETTINGS.iter().enumerate() {
        assert_eq!(setting.key as usize, position);
        assert!(
            debug_text.contains(&format!("{}: {}", setting.name, setting.default())),
            "{}",
            setting.name
        );
        assert_eq!(
            setting.read(&setting.shown(setting.max)),
            Some(setting.max),
            "{}",
            setting.name
        );
        assert!((setting.min..=setting.max).contains(&setting.default()), "{}", setting.name);
        assert_eq!(setting.unit == SettingUnit::Milliseconds, setting.name.ends_with("_ms"));
    }
}

#[test]
fn each_setting_is_set_and_read_by_its_key() {
    let mut settings = ClusterSettings::default();
    for (setting, value) in table::ALL_SETTINGS.iter().zip(1..) {
        settings.set(setting.key, value).unwrap();
    }

    let values: Vec<u64> =
        table::ALL_SETTINGS.iter().map(|setting| settings.get(setting.key)).collect();
    assert_eq!(values, (1..=table::ALL_SETTINGS.len() as u64).collect::<Vec<_>>());
}

#[test]
fn contradicting_settings_are_refused_with_the_keys_and_the_fix() {
    let defaults = ClusterSettings::default();
    for (settings, message, fix) in [
        (
            ClusterSettings { suspect_after_ms: 3_000, ..defaults.clone() },
            "suspect_after_ms = 3 s is too short for heartbeat_interval_ms = 3 s",
            "set suspect_after_ms to 6 s or more, or lower heartbeat_interval_ms as well",
        ),
        (
            ClusterSettings { dead_after_ms: 12_999, ..defaults.clone() },
            "dead_after_ms = 12999 ms is too short for suspect_after_ms = 10 s",
            "set dead_after_ms to 13 s or more, or lower suspect_after_ms as well",
        ),
        (
            ClusterSettings { replication: 0, ..defaults.clone() },
            "replication = 0 is not valid",
            "set replication to a value from 1 to 8; at most the number of storage nodes",
        ),
        (
            ClusterSettings { upload_expiry_ms: u64::MAX, ..defaults.clone() },
            "upload_expiry_ms = 18446744073709551615 ms is not valid",
            "set upload_expiry_ms to a value from 15 min to 720 h",
        ),
    ] {
        let error = settings.check().unwrap_err();
        assert_eq!((error.to_string().as_str(), error.fix().as_str()), (message, fix));
    }

    assert_eq!(ClusterSettings { dead_after_ms: 13_000, ..defaults }.check(), Ok(()));
}

#[test]
fn several_changes_are_judged_together() {
    let settings = ClusterSettings::default();
    let slower = [
        change("heartbeat_interval_ms=30s"),
        change("suspect_after_ms=2min"),
        change("dead_after_ms=1h"),
    ];
    let changed = settings.changed(&slower).unwrap();
    assert_eq!(
        (changed.heartbeat_interval_ms, changed.suspect_after_ms, changed.dead_after_ms),
        (30_000, 120_000, 3_600_000)
    );
    assert_eq!(changed.replication, settings.replication);

    // On its own, the longer heartbeat interval would exceed `suspect_after_ms`.
    assert!(matches!(settings.changed(&slower[..1]), Err(InvalidSettings::TooShort { .. })));
    let too_many = SettingChange { key: SettingKey::Replication, value: 256 + 3 };
    assert_eq!(
        settings.changed(&[too_many]),
        Err(InvalidSettings::OutOfBounds { key: SettingKey::Replication, value: 259 }),
        "a number is not cut to what fits"
    );
}

/// While a change spreads to the nodes, each timeout is the longer of its old and new values.
#[test]
fn a_change_applies_the_longer_time_outs_until_nodes_know_it() {
    let old = ClusterSettings { dead_after_ms: 20_000, ..ClusterSettings::default() };
    let new = old.changed(&[
        change("heartbeat_interval_ms=1s"),
        change("suspect_after_ms=2s"),
        change("dead_after_ms=1min"),
    ]);

    // The old `suspect_after_ms` is the default of 10 s.
    let transitional = new.as_ref().unwrap().lenient(&old);
    assert_eq!((transitional.suspect_after_ms, transitional.dead_after_ms), (10_000, 60_000));
    assert_eq!(transitional.heartbeat_interval_ms, 1_000);
}

#[test]
fn changes_are_parsed_as_users_type_them() {
    assert_eq!(change("replication=5"), SettingChange { key: SettingKey::Replication, value: 5 });
    assert_eq!(change("dead_after_ms = 5 min").value, 300_000);
    assert_eq!(change("rebalance_min_mib=1G"), change("rebalance_min_mib=1024"));
    assert_eq!(change("rebalance_mib_per_s=500kB").value, 1);
    assert_eq!(change("upload_expiry_ms=2d").value, 2 * 24 * 3_600_000);

    let error_of = |text: &str| text.parse::<SettingChange>().unwrap_err().to_string();
    assert!(error_of("replication").contains("KEY=VALUE"));
    assert!(
        error_of("replicas=3").contains("the settings are replication, heartbeat_interval_ms"),
        "{}",
        error_of("replicas=3")
    );
    for text in
        ["replication=9", "replication=0", "replication=-1", "replication=3s", "replication="]
    {
        assert!(
            error_of(text).contains("replication cannot be") && error_of(text).contains("1 to 8"),
            "{}",
            error_of(text)
        );
    }

    for text in [
        "heartbeat_interval_ms=3000",
        "heartbeat_interval_ms=1.5s",
        "heartbeat_interval_ms=10ms",
        "heartbeat_interval_ms=2h",
    ] {
        assert!(
            error_of(text).contains("with ms, s, min, h or d, from 50 ms to 1 min"),
            "{}",
            error_of(text)
        );
    }
}

#[test]
fn times_parse_their_own_text_form() {
    for (value, text) in
        [(0, "0 ms"), (999, "999 ms"), (90_000, "90 s"), (60_000, "1 min"), (86_400_000, "24 h")]
    {
        assert_eq!(Milliseconds(value).to_string(), text);
        assert_eq!(text.parse(), Ok(Milliseconds(value)));
    }
}

#[test]
fn a_quorum_is_a_majority() {
    assert_eq!([1, 2, 3, 4, 5].map(write_quorum), [1, 2, 2, 3, 3]);
}

/// Decoding another build's settings uses defaults for missing keys, and skips unknown keys.
#[test]
fn a_list_from_another_build_has_defaults_for_absent_settings_and_loses_unknown_ones() {
    use crate::wire::{decode, encode};

    let changed = ClusterSettings { dead_after_ms: 77_000, ..ClusterSettings::default() };
    assert_eq!(decode(&encode(&changed)).ok(), Some(changed.clone()));

    // Key 3 is `dead_after_ms`, and key 999 is unknown. Key 0 is `replication`, which cannot
    // hold 256.
    assert_eq!(decode(&encode(&vec![(3_u16, 77_000_u64), (999, 5)])).ok(), Some(changed));
    assert!(decode::<ClusterSettings>(&encode(&vec![(0_u16, 256_u64)])).is_err());
}
