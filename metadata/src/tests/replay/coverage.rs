//! Checks that a release's logs contain every command, and every refusal that its `apply` can
//! return.

use crate::tests::layers::{core_root, own_root, sources};
use crate::{AppliedEntry, Command, Entry, Outcome};
use dfs_core::format::FormatLevel;
use dfs_core::model::refusal::Refusal;
use dfs_formats::Catalog;
use std::collections::BTreeSet;
use std::fmt::Debug;
use std::fs;

/// Refusals that appear in the state machine's code, but that only queries and the leader's checks
/// return.
const NOT_FROM_APPLY: &[&str] = &[
    "BucketRefusal::ControlCharacter",
    "BucketRefusal::KeyExpired",
    "BucketRefusal::Scope",
    "BucketRefusal::SecretLost",
    "JoinRefusal::IssuerLost",
    "JoinRefusal::NoIssuer",
    "JoinRefusal::UnknownKey",
    "Refusal::FileTooLarge",
    "Refusal::NotObserver",
    "Refusal::RevocationsAwaited",
    "Refusal::RightsUnconfirmed",
    "SnapshotRefusal::DeletedMeanwhile",
    "SnapshotRefusal::NoUsage",
    "SnapshotRefusal::WrongOrder",
    // The leader never proposes an entry above the cluster's format level.
    "Refusal::LevelTooLow",
    // This would need a commit to an object that returns no object, which cannot happen.
    "Refusal::Internal",
];

/// Returns the name of an enum value's variant.
pub fn variant_name(value: &impl Debug) -> String {
    /// A writer that fails after the first string, the variant's name, to avoid formatting a large
    /// command.
    struct Name(String);
    impl std::fmt::Write for Name {
        fn write_str(&mut self, name: &str) -> std::fmt::Result {
            self.0.push_str(name);
            Err(std::fmt::Error)
        }
    }

    let mut name = Name(String::new());
    let _ = std::fmt::write(&mut name, format_args!("{value:?}"));
    name.0
}

/// The successful commands and the refusals seen in a replay, each as `Enum::Variant`.
#[derive(Default)]
pub struct Coverage(BTreeSet<String>);

impl Coverage {
    /// Records the entry's command if it succeeded, and any refusals in its outcome.
    pub fn add(&mut self, entry: &Entry, applied: &AppliedEntry) {
        if let Ok(Outcome::DeleteObjects(results)) = &applied.outcome {
            let refusals = results.iter().filter_map(|result| result.as_ref().err());
            self.0.extend(
                refusals.map(|refusal| format!("BucketRefusal::{}", variant_name(refusal))),
            );
        }

        if let Ok(Outcome::CheckedBatch(batch)) = &applied.outcome
            && let Some(refusal) = &batch.refusal
        {
            self.add_refusal(refusal);
        }

        match &applied.outcome {
            Ok(_) => _ = self.0.insert(format!("Command::{}", variant_name(&entry.command))),
            Err(refusal) => self.add_refusal(refusal),
        }
    }

    fn add_refusal(&mut self, refusal: &Refusal) {
        self.0.insert(format!("Refusal::{}", variant_name(refusal)));
        self.0.extend(match refusal {
            Refusal::Bucket(inner) => Some(format!("BucketRefusal::{}", variant_name(inner))),
            Refusal::Join(inner) => Some(format!("JoinRefusal::{}", variant_name(inner))),
            Refusal::Mirror(inner) => Some(format!("MirrorRefusal::{}", variant_name(inner))),
            Refusal::Snapshot(inner) => Some(format!("SnapshotRefusal::{}", variant_name(inner))),
            Refusal::Settings(inner) => Some(format!("InvalidSettings::{}", variant_name(inner))),
            _ => None,
        });
    }

    /// Asserts that every command succeeded, and that every refusal occurred.
    pub fn check(&self) {
        let commands = Catalog::default().variants::<Command>().into_iter();
        let commands = commands.filter(|command| command.value.level() <= FormatLevel::NEWEST);
        let mut required_names: BTreeSet<String> =
            commands.map(|command| format!("Command::{}", command.variant)).collect();

        // The source code also has paths that only look like refusals, such as those of methods.
        let catalog = fs::read_to_string(dfs_formats::directory().join("core.txt")).unwrap();
        let mut refusals = named_refusals();
        refusals.retain(|name| catalog.contains(&format!("type {name} = ")));
        let (exceptions, reachable): (BTreeSet<_>, _) =
            refusals.into_iter().partition(|name| NOT_FROM_APPLY.contains(&&**name));
        required_names.extend(reachable);

        let missing: Vec<_> = required_names.difference(&self.0).collect();
        assert!(missing.is_empty(), "the logs lack {missing:?}");

        let stale_exceptions: Vec<_> = exceptions.intersection(&self.0).collect();
        assert!(
            stale_exceptions.is_empty(),
            "`apply` returns {stale_exceptions:?}; remove them from NOT_FROM_APPLY"
        );
    }
}

/// Returns the code that `apply` can run, without comments and tests.
pub fn code_of_apply() -> String {
    let (own, core) = (own_root(), core_root());
    let folders = ["model", "settings", "types/name"].map(|folder| core.join(folder));
    let modules = [
        "operator/survey",
        "placement/quorum",
        "settings",
        "types/name",
        "types/range",
        "types/unit",
    ];
    // These parts make no decisions for `apply`.
    let own_unrelated = ["backup", "lease", "lib", "prepared", "repair"].map(|part| own.join(part));
    let core_unrelated = ["model/refusal", "model/token"].map(|part| core.join(part));
    let files = [own]
        .into_iter()
        .chain(folders)
        .flat_map(|folder| sources(&folder))
        .filter(|file| {
            let module = file.with_extension("");
            !own_unrelated.iter().chain(&core_unrelated).any(|part| module.starts_with(part))
        })
        .chain(modules.map(|module| core.join(module).with_extension("rs")));

    let mut code = String::new();
    for source in files.map(|file| fs::read_to_string(file).unwrap()) {
        for line in source.lines().take_while(|line| *line != "mod tests {") {
            code.extend([line.split("//").next().unwrap(), "\n"]);
        }
    }
    code
}

/// Returns every refusal that the state machine's source code mentions, as `Enum::Variant`.
fn named_refusals() -> BTreeSet<String> {
    let code = code_of_apply();
    let paths = code.split(|letter: char| !letter.is_alphanumeric() && letter != ':');
    let enums = [
        "Refusal::",
        "BucketRefusal::",
        "JoinRefusal::",
        "MirrorRefusal::",
        "SnapshotRefusal::",
        "InvalidSettings::",
    ];
    paths
        .filter(|path| enums.iter().any(|name| path.starts_with(name)))
        .map(|path| path.trim_end_matches(':').to_owned())
        .collect()
}
