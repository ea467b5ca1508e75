//! Tests that concern all commands.

mod json_manual;

use crate::verb::command_line::CommandLine;
use clap::Parser;

#[test]
fn every_command_that_the_dashboard_suggests_is_valid() {
    for command in include_str!("../../dashboard/src/page/tests/commands.txt").lines() {
        // Ignore errors that go to stdout, because clap also returns the output of --help as an
        // error.
        let error =
            CommandLine::try_parse_from(command.split(' ')).err().filter(clap::Error::use_stderr);
        assert_eq!(error.map(|error| error.to_string()), None, "{command}");
    }
}
