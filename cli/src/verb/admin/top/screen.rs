//! The screen of `top`: its layout, and the keys that sort, scroll and pause it.

use crate::view::table::Table;
use crate::view::terminal::TerminalSize;
use console::truncate_str;
use dfs_core::types::id::NodeName;
use dfs_core::types::unit::ByteCount;
use std::cmp::Reverse;

const KEYS: &str = "q quit  p pause  j/k scroll  sort: n node, c CPU, m memory, i in, o out, r req";

/// The state of the cluster at one moment.
#[derive(Debug, Default)]
pub struct Reading {
    /// The lines above the table.
    pub head: String,
    pub nodes: Vec<NodeRow>,
}

/// One node's row in the table.
#[derive(Debug)]
pub struct NodeRow {
    pub name: NodeName,
    pub state: String,
    /// `None` if the node does not respond.
    pub activity: Option<NodeActivity>,
}

/// A node's resource usage and throughput. All fields except the memory are per second.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeActivity {
    pub cpu_ms: u64,
    pub memory_bytes: u64,
    pub received_bytes: u64,
    pub sent_bytes: u64,
    pub requests: u64,
    pub syncs: u64,
}

/// Whether a frame ends with the key bindings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortcutHelp {
    Shown,
    Hidden,
}

/// The latest reading, and the user's view settings.
#[derive(Debug, Default)]
pub struct Screen {
    reading: Reading,
    /// The key by which nodes are sorted, highest first. `None` lists them by name.
    order: Option<fn(NodeActivity) -> u64>,
    /// Number of rows that are scrolled off the top of the table.
    scrolled: usize,
    is_paused: bool,
}

impl Screen {
    /// Replaces the reading, unless the screen is paused.
    pub fn update(&mut self, reading: Reading) {
        if !self.is_paused {
            self.reading = reading;
        }
    }

    /// Handles a key: `p` pauses, `j` and `k` scroll, and the other letters choose the sort order.
    pub fn handle_keystroke(&mut self, key: u8) {
        match key {
            b'p' | b' ' => self.is_paused = !self.is_paused,
            b'j' => {
                self.scrolled = (self.scrolled + 1).min(self.reading.nodes.len().saturating_sub(1))
            }
            b'k' => self.scrolled = self.scrolled.saturating_sub(1),
            b'n' => self.order = None,
            b'c' => self.order = Some(|node| node.cpu_ms),
            b'm' => self.order = Some(|node| node.memory_bytes),
            b'i' => self.order = Some(|node| node.received_bytes),
            b'o' => self.order = Some(|node| node.sent_bytes),
            b'r' => self.order = Some(|node| node.requests),
            _ => {}
        }
    }

    /// Formats the screen as plain text, without cutting it to a terminal's size.
    pub fn text(&self) -> String {
        let Reading { head, nodes } = &self.reading;
        if nodes.is_empty() {
            return head.clone();
        }

        let mut nodes: Vec<&NodeRow> = nodes.iter().collect();
        if let Some(order) = self.order {
            nodes.sort_by_key(|node| Reverse(node.activity.map(order)));
        }

        let mut table = Table::new([
            "NODE", ">CPU", ">MEMORY", ">IN/S", ">OUT/S", ">REQ/S", ">FSYNC/S", "STATE",
        ]);
        for NodeRow { name, state, activity } in nodes.into_iter().skip(self.scrolled) {
            match activity {
                Some(node) => table.row([
                    name,
                    // 10 ms of CPU time per second are 1 %.
                    &format_args!("{} %", node.cpu_ms / 10),
                    &ByteCount(node.memory_bytes),
                    &ByteCount(node.received_bytes),
                    &ByteCount(node.sent_bytes),
                    &node.requests,
                    &node.syncs,
                    state,
                ]),
                None => table.row([
                    name,
                    &"?",
                    &"?",
                    &"?",
                    &"?",
                    &"?",
                    &"?",
                    &format_args!("{state}, no response"),
                ]),
            }
        }

        format!("{head}\n{table}")
    }

    /// Returns the text and escape sequences that redraw a terminal of this size.
    ///
    /// The frame has as many lines as fit, followed by the key bindings if `key_help` is `Shown`.
    pub fn frame(&self, size: TerminalSize, key_help: ShortcutHelp) -> String {
        let text = self.text();
        let keys = if self.is_paused { "paused; p resumes, q quits" } else { KEYS };

        // Leave the last row for the cursor, so that the terminal does not scroll.
        let rows = size.rows.saturating_sub(1 + usize::from(key_help == ShortcutHelp::Shown));
        let mut lines: Vec<&str> = text.lines().collect();
        if lines.len() > rows {
            lines.truncate(rows.saturating_sub(1));
            lines.push("(more below)");
        }
        if key_help == ShortcutHelp::Shown {
            lines.push(keys);
        }

        // `ESC [H` moves the cursor to the top, `ESC [K` clears a line, and `ESC [J` clears the
        // rest of the screen.
        let body: String = lines
            .into_iter()
            .map(|line| format!("\x1b[K{}\n", truncate_str(line, size.columns, "")))
            .collect();
        format!("\x1b[H{body}\x1b[J")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_core::types::id::NodeId;

    /// Returns a reading with one storage node for each CPU value.
    fn reading(cpu_ms: &[u64]) -> Reading {
        let nodes = (1..).zip(cpu_ms).map(|(node, cpu_ms)| NodeRow {
            name: NodeName::storage(NodeId(node)),
            state: "alive".to_owned(),
            activity: Some(NodeActivity { cpu_ms: *cpu_ms, ..NodeActivity::default() }),
        });
        Reading { head: String::new(), nodes: nodes.collect() }
    }

    #[test]
    fn keys_sort_scroll_and_pause() {
        let mut screen = Screen::default();
        // Shows a new reading, presses the keys, and returns the numbers of the visible nodes.
        let mut nodes_after_keys = |keys: &str, cpu_ms: &[u64]| {
            screen.update(reading(cpu_ms));
            for key in keys.bytes() {
                screen.handle_keystroke(key);
            }
            screen
                .text()
                .lines()
                .filter_map(|line| line.strip_prefix("storage-")?.chars().next())
                .collect::<String>()
        };

        // `c` sorts by CPU, highest first. `j` scrolls down, at most to the last row, and `k`
        // scrolls up.
        assert_eq!(nodes_after_keys("", &[20, 10, 30]), "123");
        assert_eq!(nodes_after_keys("c", &[20, 10, 30]), "312");
        assert_eq!(nodes_after_keys("jjjjk", &[20, 10, 30]), "12");

        // `n` sorts by name, and `p` pauses. New readings are ignored until after the next `p`.
        assert_eq!(nodes_after_keys("knp", &[20, 10, 30]), "123");
        assert_eq!(nodes_after_keys("p", &[20]), "123");
        assert_eq!(nodes_after_keys("", &[20]), "1");
    }

    #[test]
    fn a_frame_fits_the_terminal_and_ends_with_the_keys() {
        let mut screen = Screen::default();
        // 50 idle nodes need more than the terminal's 10 rows, of which the last stays empty.
        screen.update(reading(&[0; 50]));
        let frame = screen.frame(TerminalSize { columns: 20, rows: 10 }, ShortcutHelp::Shown);
        let frame = console::strip_ansi_codes(&frame);

        assert!(
            frame.lines().count() == 9 && frame.lines().all(|line| line.len() <= 20),
            "{frame}"
        );
        assert!(
            frame.lines().last().unwrap().starts_with("q quit") && frame.contains("more below")
        );
    }
}
