//! The reports of the `why` command. The text output uses the field names as labels.

use schemars::JsonSchema;
use serde::Serialize;

/// The output of `why`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum WhyReport {
    /// A chunk.
    Chunk(ChunkAnswer),
    /// A file, with its least healthy chunk.
    File {
        /// The name and the size of the file.
        file: Vec<String>,
        /// The file's least healthy chunk.
        #[serde(flatten)]
        worst: ChunkAnswer,
        /// The older versions, parts, deleted files and open uploads that have this name and are
        /// missing replicas.
        others: Vec<String>,
        /// Who has deleted or replaced the latest files of this name that are in the trash.
        removals: Vec<String>,
    },
    /// A file that is empty or consists of a single hole, or a name that is only in the trash.
    FileWithoutChunks {
        /// The name of the file, and why it needs no storage node.
        file: Vec<String>,
        /// The other references that have this name and are missing replicas.
        others: Vec<String>,
        /// Who has deleted or replaced the latest files of this name that are in the trash.
        removals: Vec<String>,
    },
    /// A storage node.
    Node {
        /// The location and the state of the node.
        node: Vec<String>,
        /// The disk's usage and errors; empty if the leader has received no heartbeat.
        disk: Vec<String>,
        /// How many chunks depend on the node.
        chunks: Vec<String>,
        /// The recommended next step.
        next: Vec<String>,
        /// The latest events about the node.
        events: Vec<String>,
        /// The latest replica changes that involve the node.
        changes: Vec<String>,
    },
}

/// The state of a chunk.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChunkAnswer {
    /// The name of the chunk, and how many live replicas it has.
    pub chunk: Vec<String>,
    /// The first few files, older versions and other references that use the chunk's blob.
    pub references: Vec<String>,
    /// What the chunk's repair is waiting for; empty if it is not waiting.
    pub waits: Vec<String>,
    /// The recommended next step.
    pub next: Vec<String>,
    /// One line for each storage node, saying that it has a replica or why it has none.
    pub nodes: Vec<String>,
    /// The latest changes to the chunk's replicas.
    pub changes: Vec<String>,
}

impl ChunkAnswer {
    /// Returns the lines of each field, with the field's label.
    fn parts(&self) -> Vec<(&'static str, &Vec<String>)> {
        let ChunkAnswer { chunk, references, waits, next, nodes, changes } = self;
        vec![
            ("chunk", chunk),
            ("used by", references),
            ("waits", waits),
            ("next", next),
            ("nodes", nodes),
            ("changes", changes),
        ]
    }
}

impl WhyReport {
    /// Returns the label and the text of each non-empty field.
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let parts = match self {
            WhyReport::Chunk(chunk) => chunk.parts(),
            WhyReport::File { file, worst, others, removals } => {
                [vec![("file", file), ("trash", removals)], worst.parts(), vec![("others", others)]]
                    .concat()
            }
            WhyReport::FileWithoutChunks { file, others, removals } => {
                vec![("file", file), ("trash", removals), ("others", others)]
            }
            WhyReport::Node { node, disk, chunks, next, events, changes } => vec![
                ("node", node),
                ("disk", disk),
                ("chunks", chunks),
                ("next", next),
                ("events", events),
                ("changes", changes),
            ],
        };

        parts
            .into_iter()
            .filter(|(_, lines)| !lines.is_empty())
            .map(|(label, lines)| (label, lines.join("\n")))
            .collect()
    }
}
