//! Checks that this build encodes messages and records exactly as recorded.
//!
//! Only tests depend on this crate. `support/formats/README.md` explains the stored files.
//!
//! A test adds its messages and records to a [`Catalog`], and calls [`Catalog::check`]. The catalog
//! makes a sample of each type, and lists the fields and variants of all types in it. The tests are
//! next to their encoders, most of which are private.

mod recorded;
mod sampler;
#[cfg(test)]
mod tests;

pub use recorded::{directory, is_released, read_compressed, write_compressed};

use sampler::{ListSample, Rules, Sampler, Trace};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::path::Path;

/// The `NAME = TEXT` lines of a catalog file, as a map from name to text.
type Lines = BTreeMap<String, String>;

/// Describes one group of this build's formats, as `NAME = TEXT` lines.
///
/// Its methods panic on any mismatch or error, which fails the calling test.
#[derive(Default)]
pub struct Catalog {
    /// The format level that the catalog describes, for tests that build one catalog per level.
    pub level: u16,
    rules: Rules,
    lines: Lines,
    /// The enums whose variants have already been explored.
    enums: BTreeSet<String>,
}

/// A generated value that depends only on the structure of its type.
///
/// Options are `Some`, lists have one item, and enums use their first variant.
pub struct Sample<T> {
    /// The generated value.
    pub value: T,
    /// The value's type as serde sees it, such as `(InodeId, [bytes])`.
    pub shape: String,
    /// The variant's name if the sample comes from [`Catalog::variants`], and empty otherwise.
    pub variant: &'static str,
}

impl Catalog {
    /// Excludes a variant, given as `Enum::Variant`, that is not part of any released format.
    pub fn leave_out(&mut self, variant: impl Display) {
        self.rules.left_out.insert(variant.to_string());
    }

    /// Uses `items` as the sample for every `Vec<T>`. `shape` describes one item.
    ///
    /// Call this if a type rejects the generated list as invalid.
    pub fn set_list<T: Serialize>(&mut self, shape: &str, items: &[T]) {
        let sample = ListSample { shape: format!("[{shape}]"), bytes: encode(&items) };
        self.rules.lists.insert(type_name::<Vec<T>>(), sample);
    }

    /// Adds the line `name = text`. Panics if `name` already has a different text.
    pub fn text(&mut self, name: impl Display, text: impl Display) {
        let name = name.to_string().trim_end().to_owned();
        let text = text.to_string();

        let stored_text = self.lines.entry(name.clone()).or_insert_with(|| text.clone());
        assert_eq!(
            *stored_text, text,
            "two formats have the name `{name}`; give the new one another with #[serde(rename)]"
        );
    }

    /// Adds a line whose text is `bytes` in hexadecimal.
    pub fn bytes(&mut self, name: impl Display, bytes: impl AsRef<[u8]>) {
        self.text(name, hexadecimal(bytes.as_ref()));
    }

    /// Adds a line with a sample's type description (its shape) and its encoded bytes.
    pub fn encoded<T>(&mut self, name: impl Display, sample: &Sample<T>, bytes: &[u8]) {
        self.text(
            format!("{name} {}", sample.variant),
            format!("{} {}", sample.shape, hexadecimal(bytes)),
        );
    }

    /// Adds the postcard encoding of a sample of `T`.
    pub fn message<T: Serialize + DeserializeOwned>(&mut self, name: impl Display) {
        let sample = self.sample::<T>();
        self.encoded(name, &sample, &encode(&sample.value));
    }

    /// Adds the postcard encoding of each [variant](Catalog::variants) of `T`.
    pub fn messages<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        for sample in self.variants::<T>() {
            self.encoded(name, &sample, &encode(&sample.value));
        }
    }

    /// Adds the constants that the Rust code in `source` declares on lines that contain `filter`.
    ///
    /// Reading the source text gives a test access to private constants.
    pub fn constants(&mut self, name: &str, source: &str, filter: &str) {
        for line in source.lines().filter(|line| line.contains(filter)) {
            // Parse `const NAME: TYPE = VALUE;`.
            let Some((_, declaration)) = line.split_once("const ") else { continue };
            let Some((constant, _)) = declaration.split_once(':') else { continue };
            let Some((_, value)) = line.split_once(" = ") else { continue };

            self.text(format!("{name} {constant}"), value.trim_end_matches(';'));
        }
    }

    /// Returns a sample of `T`, and adds the fields and variants of all types that `T` can contain.
    pub fn sample<T: Serialize + DeserializeOwned>(&mut self) -> Sample<T> {
        // `run` returns a sample, and a trace of the types in it. With no choices (`&[]`), every
        // enum uses its first variant.
        self.add_types(|rules, choices| Sampler::run::<T>(rules, choices).1);
        Sampler::run(&self.rules, &[]).0
    }

    /// Adds all types that a sample can contain, by trying every variant of every enum in it.
    ///
    /// `trace_of` generates a sample with the given choice of variants. It is a function pointer,
    /// so that this method is not compiled again for each of hundreds of types.
    fn add_types(&mut self, trace_of: fn(&Rules, &[u32]) -> Trace) {
        // Each pending item lists the variant numbers to choose, one per enum in encoding order.
        let mut pending = vec![Vec::new()];

        while let Some(choices) = pending.pop() {
            let trace = trace_of(&self.rules, &choices);

            for (index, sampled_enum) in trace.enums.iter().enumerate() {
                let is_new = self.enums.insert(sampled_enum.name.clone());
                if !is_new {
                    continue;
                }

                // Queue one sample per variant. Each repeats the choices that led to this enum.
                for (number, _) in &sampled_enum.variants {
                    let earlier_choices =
                        trace.enums[..index].iter().map(|earlier_enum| earlier_enum.chosen);
                    pending.push(earlier_choices.chain([*number]).collect());
                }
            }

            for (name, text) in trace.types {
                self.text(format!("type {name}"), text);
            }
        }
    }

    /// Returns one sample per variant of the first enum in `T`, or a single sample if it has none.
    pub fn variants<T: Serialize + DeserializeOwned>(&mut self) -> Vec<Sample<T>> {
        let sample = self.sample();
        let (_, trace) = Sampler::run::<T>(&self.rules, &[]);
        let Some(first_enum) = trace.enums.first() else { return vec![sample] };

        // Generate each sample with that enum forced to the variant's number.
        let variants = first_enum.variants.iter();
        variants
            .map(|&(number, variant)| Sample { variant, ..Sampler::run(&self.rules, &[number]).0 })
            .collect()
    }

    /// Returns the names of the lines that are missing or different in `other`.
    #[must_use]
    pub fn changed_from(&self, other: &Catalog) -> Vec<String> {
        let changed_lines =
            self.lines.iter().filter(|(name, text)| other.lines.get(*name) != Some(text));
        changed_lines.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the lines of `later` that differ from `earlier`, with `suffix` appended to their names.
    ///
    /// Both are this catalog, at two consecutive format levels.
    pub fn add_changes(&mut self, earlier: &Catalog, later: &Catalog, suffix: &str) {
        for name in later.changed_from(earlier) {
            self.text(format!("{name} {suffix}"), &later.lines[&name]);
        }
    }

    /// Asserts that the catalog covers every `Deserialize` type under `path`, apart from `except`.
    pub fn require_types(&self, path: &Path, except: &[&str]) {
        // Extract `Name` from catalog lines such as `type Name<T>` or `type Name::Variant`.
        let names = self
            .lines
            .keys()
            .filter_map(|name| name.strip_prefix("type ")?.split(['<', ':', ' ']).next());
        let known_types: BTreeSet<&str> = names.chain(except.iter().copied()).collect();

        let mut missing_types = declared_types(path);
        missing_types.retain(|name| !known_types.contains(name.as_str()));
        assert!(
            missing_types.is_empty(),
            "these types have no stored encoding; add them to this test: {missing_types:?}"
        );
    }

    /// Asserts that the catalog matches the recorded file `{part}.txt`.
    ///
    /// When `scripts/record-formats` runs the test, this records the catalog first.
    pub fn check(&self, part: &str) {
        recorded::check(&format!("{part}.txt"), &self.lines);
    }
}

/// Returns the names of the types that derive `Deserialize` in a source file or directory.
///
/// Skips files and directories named `tests`.
fn declared_types(path: &Path) -> Vec<String> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries
            .flat_map(|entry| declared_types(&entry.expect("an entry").path()))
            .collect();
    }

    let source = fs::read_to_string(path).expect("a source file");
    let mut names = Vec::new();
    for declaration in source.split("\n#[derive(").skip(1) {
        let Some((traits, item)) = declaration.split_once(")]") else { continue };
        if !traits.contains("Deserialize") {
            continue;
        }

        // The name is the word after `struct` or `enum`.
        let words = item.split(|letter: char| !letter.is_alphanumeric());
        if let Some(name) = words.skip_while(|word| !["struct", "enum"].contains(word)).nth(1) {
            names.push(name.to_owned());
        }
    }

    names
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_vec(value).expect("the type has a postcard form")
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}
