//! The options that change what a seed does. A run repeats only with the same ones.

use super::duration;
use crate::scenario::{FeatureSet, Scenario};
use clap::Args;
use serde::{Deserialize, Serialize};

/// A variant of a scenario. The default leaves everything to the scenario and its seed.
#[derive(Args, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Variant {
    /// Virtual hours that a run lasts (only for the scenarios random and idle)
    #[arg(long, value_name = "H", value_parser = duration::parse_hours)]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hours: Option<f64>,
    /// Use exactly these features, separated by commas (only for the scenario random)
    #[arg(long, value_name = "FEATURES")]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub with: Option<FeatureSet>,
}

impl Variant {
    /// Returns the command-line arguments that select this variant.
    #[must_use]
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = Vec::new();
        if let Some(hours) = self.hours {
            arguments.extend(["--hours".to_owned(), hours.to_string()]);
        }
        if let Some(features) = &self.with {
            arguments.extend(["--with".to_owned(), features.to_string()]);
        }
        arguments
    }

    /// Checks that `scenario` has this variant. The error is a message for the user.
    pub(super) fn check(&self, scenario: Scenario) -> Result<(), String> {
        let name = scenario.name();
        if self.hours.is_some() && !scenario.accepts_hours() {
            return Err(format!("--hours cannot be used with {name}, whose length is fixed"));
        }
        if self.with.is_some() && scenario != Scenario::RandomRun {
            return Err(format!("--with cannot be used with {name}, whose features are fixed"));
        }
        Ok(())
    }
}
