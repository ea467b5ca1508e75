//! Compares encodings with those of each release. Only tests depend on this crate. `formats/README.md` explains the files.
//!
//! A test adds its messages and records to a [`Catalog`], and calls [`Catalog::check`]. The catalog makes a sample of each type,
//! and lists the fields and variants of all types in it. The tests are next to their encoders, most of which are private.

mod release;
mod sampler;
#[cfg(test)]
mod tests;

pub use release::{directory_to_write, read_compressed, releases, write_compressed};

use sampler::{Rules, Sampler, Trace};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::path::Path;

/// The lines `NAME = TEXT` of a file, by name.
type Lines = BTreeMap<String, String>;

/// The encodings of one part of this build. All methods panic if they find a fault.
#[derive(Default)]
pub struct Catalog {
    /// The format level whose encodings are added, for a test that makes one catalog for each level.
    pub level: u16,
    rules: Rules,
    lines: Lines,
    /// The enums whose variants are listed.
    enums: BTreeSet<String>,
}

/// A value that depends only on the fields of its type. Options are present, lists have one item, and enums have their first variant.
pub struct Sample<T> {
    /// The value.
    pub value: T,
    /// Its type as serde sees it, such as `(InodeId, [bytes])`.
    pub shape: String,
    /// From [`Catalog::variants`], the name of the variant. Otherwise empty.
    pub variant: &'static str,
}

impl Catalog {
    /// Leaves out a variant, given as `Enum::Variant`, that is no part of a released format.
    pub fn leave_out(&mut self, variant: impl Display) {
        self.rules.left_out.insert(variant.to_string());
    }

    /// Sets the sample of all lists of `T`, if the usual one is not valid. `shape` describes an item.
    pub fn set_list<T: Serialize>(&mut self, shape: &str, items: &[T]) {
        self.rules.lists.insert(type_name::<Vec<T>>(), (format!("[{shape}]"), encode(&items)));
    }

    /// Adds a line.
    pub fn text(&mut self, name: impl Display, text: impl Display) {
        let (name, text) = (name.to_string().trim_end().to_owned(), text.to_string());
        let known = self.lines.entry(name.clone()).or_insert_with(|| text.clone());
        assert_eq!(*known, text, "two formats have the name `{name}`; give the new one another with #[serde(rename)]");
    }

    /// Adds a line with bytes.
    pub fn bytes(&mut self, name: impl Display, bytes: impl AsRef<[u8]>) {
        self.text(name, hexadecimal(bytes.as_ref()));
    }

    /// Adds a line with the shape of a sample and its bytes.
    pub fn encoded<T>(&mut self, name: impl Display, sample: &Sample<T>, bytes: &[u8]) {
        self.text(format!("{name} {}", sample.variant), format!("{} {}", sample.shape, hexadecimal(bytes)));
    }

    /// Adds a sample of `T` in postcard.
    pub fn message<T: Serialize + DeserializeOwned>(&mut self, name: impl Display) {
        let sample = self.sample::<T>();
        self.encoded(name, &sample, &encode(&sample.value));
    }

    /// Adds all [variants](Catalog::variants) of `T` in postcard.
    pub fn messages<T: Serialize + DeserializeOwned>(&mut self, name: &str) {
        for sample in self.variants::<T>() {
            self.encoded(name, &sample, &encode(&sample.value));
        }
    }

    /// Adds the private constants of a source file whose lines contain `filter`.
    pub fn constants(&mut self, name: &str, source: &str, filter: &str) {
        for line in source.lines().filter(|line| line.contains(filter)) {
            let constant = line.split_once("const ").and_then(|(_, rest)| rest.split_once(':'));
            if let Some(((constant, _), (_, value))) = constant.zip(line.split_once(" = ")) {
                self.text(format!("{name} {constant}"), value.trim_end_matches(';'));
            }
        }
    }

    /// Returns a sample of `T`, and adds the fields and variants of all types that `T` can contain.
    pub fn sample<T: Serialize + DeserializeOwned>(&mut self) -> Sample<T> {
        self.add_types(|rules, choices| Sampler::run::<T>(rules, choices).1);
        Sampler::run(&self.rules, &[]).0
    }

    /// Adds the types in the traces of all choices of variants. It is not generic, because hundreds of types need it.
    fn add_types(&mut self, trace_of: fn(&Rules, &[u32]) -> Trace) {
        let mut pending = vec![Vec::new()];
        while let Some(choices) = pending.pop() {
            let trace = trace_of(&self.rules, &choices);
            for (place, found) in trace.enums.iter().enumerate() {
                if self.enums.insert(found.name.clone()) {
                    let before = || trace.enums[..place].iter().map(|earlier| earlier.chosen);
                    pending.extend(found.variants.iter().map(|(number, _)| before().chain([*number]).collect()));
                }
            }
            trace.types.into_iter().for_each(|(name, text)| self.text(format!("type {name}"), text));
        }
    }

    /// Returns a sample for each variant of the first enum in `T`, or a single one if there is no enum.
    pub fn variants<T: Serialize + DeserializeOwned>(&mut self) -> Vec<Sample<T>> {
        let sample = self.sample();
        let (_, trace) = Sampler::run::<T>(&self.rules, &[]);
        let Some(first) = trace.enums.first() else { return vec![sample] };
        let variants = first.variants.iter();
        variants.map(|&(number, variant)| Sample { variant, ..Sampler::run(&self.rules, &[number]).0 }).collect()
    }

    /// Returns the names of the lines that `other` lacks, or has with another text.
    #[must_use]
    pub fn changed_from(&self, other: &Catalog) -> Vec<String> {
        let changed = self.lines.iter().filter(|(name, text)| other.lines.get(*name) != Some(text));
        changed.map(|(name, _)| name.clone()).collect()
    }

    /// Adds the lines that differ in `later`, the same catalog at a later format level. Their names end with `suffix`.
    pub fn add_changes(&mut self, later: &Catalog, suffix: &str) {
        for name in later.changed_from(self) {
            self.text(format!("{name} {suffix}"), &later.lines[&name]);
        }
    }

    /// Checks that the catalog has each type that derives `Deserialize` in a source file or directory.
    pub fn require_types(&self, path: &Path, except: &[&str]) {
        let names = self.lines.keys().filter_map(|name| name.strip_prefix("type ")?.split(['<', ':', ' ']).next());
        let known: BTreeSet<&str> = names.chain(except.iter().copied()).collect();
        let mut missing = declared_types(path);
        missing.retain(|name| !known.contains(name.as_str()));
        assert!(missing.is_empty(), "these types have no stored encoding; add them to this test: {missing:?}");
    }

    /// Compares the catalog with the files `PART.txt` of all releases. First writes the new lines, if there is a
    /// [`directory_to_write`].
    pub fn check(&self, part: &str) {
        release::check(&format!("{part}.txt"), &self.lines, release::NewLines::Stored);
    }

    /// Like [`Catalog::check`], but new lines need not be stored before a release.
    pub fn check_released(&self, part: &str) {
        release::check(&format!("{part}.txt"), &self.lines, release::NewLines::Ignored);
    }
}

fn declared_types(path: &Path) -> Vec<String> {
    if path.file_stem().is_some_and(|name| name == "tests") {
        return Vec::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flat_map(|entry| declared_types(&entry.expect("an entry").path())).collect();
    }
    let source = fs::read_to_string(path).expect("a source file");
    let items = source.split("\n#[derive(").skip(1).filter_map(|item| item.split_once(")]"));
    let name = |item: &str| {
        let words = item.split(|letter: char| !letter.is_alphanumeric());
        words.skip_while(|word| !["struct", "enum"].contains(word)).nth(1).map(str::to_owned)
    };
    items.filter(|(traits, _)| traits.contains("Deserialize")).filter_map(|(_, item)| name(item)).collect()
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_stdvec(value).expect("the type has a postcard form")
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold("0x".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}
