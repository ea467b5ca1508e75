//! Tests the descriptions of all scenarios. `dfs-sim scenarios` runs them.

#![cfg(simulator)]

use dfs_sim::scenario::scripted::ScriptedScenario;
use std::collections::BTreeSet;

#[test]
fn every_scenario_has_its_own_name_and_a_sentence() {
    let scenarios = ScriptedScenario::all();
    let names: BTreeSet<&str> = scenarios.iter().map(ScriptedScenario::name).collect();
    assert_eq!(names.len(), scenarios.len());

    for scenario in scenarios {
        assert!(
            scenario.sentence().ends_with('.') && scenario.sentence().contains(' '),
            "{}",
            scenario.name()
        );
    }
}
