//! `man`: generates manual pages from the texts of `--help`.

use crate::verb::command_line::CommandLine;
use crate::view::output::{note, print_bytes};
use clap::{Args, Command, CommandFactory};
use clap_mangen::Man;
use dfs_client::failure::Failure;
use std::path::{Path, PathBuf};
use std::{fs, io};

const EXAMPLES: &str = "\
Examples:
  dfs-cli man | man -l -                       read the main page
  dfs-cli man --dir ~/.local/share/man/man1    install the pages for all commands";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct ManArgs {
    /// Write one page per command into this directory
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl ManArgs {
    pub fn run(self) -> Result<(), Failure> {
        let pages = pages().map_err(|cause| Failure::output(&cause))?;
        let Some(directory) = self.dir else {
            return pages.first().map_or(Ok(()), |main_page| print_bytes(&main_page.text));
        };

        write(&directory, &pages)?;
        note(format_args!("wrote {} pages to {}", pages.len(), directory.display()));
        Ok(())
    }
}

struct ManualPage {
    /// File name of the manual page, such as `dfs-cli-upload.1`.
    file: String,
    /// Text of the manual page in the roff format.
    text: Vec<u8>,
}

/// Generates the main manual page, and then one page for each command and subcommand.
fn pages() -> io::Result<Vec<ManualPage>> {
    // Build the command first, which gives the subcommands their full names.
    let mut command = CommandLine::command().disable_help_subcommand(true);
    command.build();

    let mut pages = Vec::new();
    add_pages(&command, &mut pages)?;
    Ok(pages)
}

/// Appends the pages of `command` and of all its visible subcommands.
fn add_pages(command: &Command, pages: &mut Vec<ManualPage>) -> io::Result<()> {
    let page = Man::new(command.clone());
    let mut text = Vec::new();
    page.render(&mut text)?;
    pages.push(ManualPage { file: page.get_filename(), text });

    for verb in command.get_subcommands().filter(|verb| !verb.is_hide_set()) {
        add_pages(verb, pages)?;
    }
    Ok(())
}

fn write(directory: &Path, pages: &[ManualPage]) -> Result<(), Failure> {
    fs::create_dir_all(directory).map_err(Failure::cannot("create directory", directory))?;
    for page in pages {
        let path = directory.join(&page.file);
        fs::write(&path, &page.text).map_err(Failure::cannot("write", &path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use dfs_client::failure::FailureKind;

    #[test]
    fn every_verb_has_a_page_with_its_examples() {
        let directory = tempfile::tempdir().unwrap();
        let place = directory.path().join("share/man1");
        write(&place, &pages().unwrap()).unwrap();

        let read = |name: &str| {
            fs::read_to_string(place.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
        };
        assert!(read("dfs-cli.1").contains("Exit codes"));

        // Checks that each subcommand's page has examples and the right roff title (`.TH`).
        fn check(command: &Command, name: &str, read: &dyn Fn(&str) -> String) {
            for verb in command.get_subcommands() {
                let name = format!("{name}-{}", verb.get_name());
                let page = read(&format!("{name}.1"));
                assert!(page.contains("Example"), "{name}");
                assert!(page.contains(&format!(".TH {name} 1")), "{name}: {page}");
                check(verb, &name, read);
            }
        }

        check(&CommandLine::command(), "dfs-cli", &read);
    }

    #[test]
    fn a_directory_that_cannot_be_made_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("file");
        fs::write(&file, "").unwrap();

        let failure = write(&file.join("man1"), &[]).unwrap_err();
        assert_eq!(failure.kind, FailureKind::LocalFile);
        assert!(failure.message.contains("file/man1"), "{failure}");
    }
}
