//! Encodes a [`Commit`]. A released command cannot get another field, so
//! [`Commit::is_unfinished`] is encoded as further variants of the mode.

use super::{AttributeChange, Commit, CommitMode, CommitTarget, EditedRange, Expect};
use crate::types::id::Revision;
use serde::ser::SerializeStruct;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

#[derive(Deserialize)]
#[serde(rename = "Commit")]
struct EncodedCommit<U> {
    upload: Option<U>,
    base: Option<Revision>,
    ranges: Vec<EditedRange>,
    size: u64,
    attributes: AttributeChange,
    target: CommitTarget,
    expect: Expect,
    mode: EncodedMode,
}

#[derive(Serialize, Deserialize)]
#[serde(rename = "CommitMode")]
enum EncodedMode {
    Replace,
    InPlace,
    Append,
    Merge,
    UnfinishedReplace,
    UnfinishedInPlace,
    UnfinishedAppend,
}

impl<U: Serialize> Serialize for Commit<U> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mode = match (self.mode, self.is_unfinished) {
            (CommitMode::Replace, false) => EncodedMode::Replace,
            (CommitMode::InPlace, false) => EncodedMode::InPlace,
            (CommitMode::Append, false) => EncodedMode::Append,
            (CommitMode::Merge, _) => EncodedMode::Merge,
            (CommitMode::Replace, true) => EncodedMode::UnfinishedReplace,
            (CommitMode::InPlace, true) => EncodedMode::UnfinishedInPlace,
            (CommitMode::Append, true) => EncodedMode::UnfinishedAppend,
        };

        let mut fields = serializer.serialize_struct("Commit", 8)?;
        fields.serialize_field("upload", &self.upload)?;
        fields.serialize_field("base", &self.base)?;
        fields.serialize_field("ranges", &self.ranges)?;
        fields.serialize_field("size", &self.size)?;
        fields.serialize_field("attributes", &self.attributes)?;
        fields.serialize_field("target", &self.target)?;
        fields.serialize_field("expect", &self.expect)?;
        fields.serialize_field("mode", &mode)?;
        fields.end()
    }
}

impl<'de, U: Deserialize<'de>> Deserialize<'de> for Commit<U> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let EncodedCommit { upload, base, ranges, size, attributes, target, expect, mode } =
            EncodedCommit::deserialize(deserializer)?;
        let (mode, is_unfinished) = match mode {
            EncodedMode::Replace => (CommitMode::Replace, false),
            EncodedMode::InPlace => (CommitMode::InPlace, false),
            EncodedMode::Append => (CommitMode::Append, false),
            EncodedMode::Merge => (CommitMode::Merge, false),
            EncodedMode::UnfinishedReplace => (CommitMode::Replace, true),
            EncodedMode::UnfinishedInPlace => (CommitMode::InPlace, true),
            EncodedMode::UnfinishedAppend => (CommitMode::Append, true),
        };
        Ok(Commit { upload, base, ranges, size, attributes, target, expect, mode, is_unfinished })
    }
}
