//! The answers of `why`. The names of their fields are the labels of the text.

use schemars::JsonSchema;
use serde::Serialize;

/// The output of `why`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(untagged)]
pub enum WhyReport {
    /// A chunk.
    Chunk(ChunkAnswer),
    /// A file, with its chunk that is in the worst state.
    File {
        /// The name and the size of the file.
        file: Vec<String>,
        /// That chunk.
        #[serde(flatten)]
        worst: ChunkAnswer,
        /// The older versions, parts, files in the trash and open uploads of its name that lack replicas.
        others: Vec<String>,
    },
    /// A file that is empty or one hole.
    FileWithoutChunks {
        /// The name of the file, and why it needs no storage node.
        file: Vec<String>,
        /// The other references of its name that lack replicas.
        others: Vec<String>,
    },
    /// A storage node.
    Node {
        /// The location and the state of the node.
        node: Vec<String>,
        /// How full its disk is, and its errors; empty if the leader has no heartbeat.
        disk: Vec<String>,
        /// How many chunks depend on the node.
        chunks: Vec<String>,
        /// What to do.
        next: Vec<String>,
        /// The latest events about the node.
        events: Vec<String>,
        /// The latest changes of replicas that concern the node.
        receipts: Vec<String>,
    },
}

/// The state of a chunk.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChunkAnswer {
    /// The name of the chunk, and how many live replicas it has.
    pub chunk: Vec<String>,
    /// The first files, older versions and other references that need its blob.
    #[serde(rename = "keepers")]
    pub references: Vec<String>,
    /// What its repair waits for; empty if it does not wait.
    pub waits: Vec<String>,
    /// What to do.
    pub next: Vec<String>,
    /// The storage nodes, each with whether it has a replica or why not.
    pub nodes: Vec<String>,
    /// The latest changes of its replicas.
    pub receipts: Vec<String>,
}

impl ChunkAnswer {
    fn parts(&self) -> Vec<(&'static str, &Vec<String>)> {
        let ChunkAnswer { chunk, references, waits, next, nodes, receipts } = self;
        vec![
            ("chunk", chunk),
            ("keepers", references),
            ("waits", waits),
            ("next", next),
            ("nodes", nodes),
            ("receipts", receipts),
        ]
    }
}

impl WhyReport {
    /// Returns the parts that are not empty, each with its label.
    pub fn lines(&self) -> Vec<(&'static str, String)> {
        let parts = match self {
            WhyReport::Chunk(chunk) => chunk.parts(),
            WhyReport::File { file, worst, others } => {
                [vec![("file", file)], worst.parts(), vec![("others", others)]].concat()
            }
            WhyReport::FileWithoutChunks { file, others } => vec![("file", file), ("others", others)],
            WhyReport::Node { node, disk, chunks, next, events, receipts } => vec![
                ("node", node),
                ("disk", disk),
                ("chunks", chunks),
                ("next", next),
                ("events", events),
                ("receipts", receipts),
            ],
        };
        parts
            .into_iter()
            .filter(|(_, lines)| !lines.is_empty())
            .map(|(label, lines)| (label, lines.join("\n")))
            .collect()
    }
}
