//! `mount.dfs`: when run under this name, the program acts as a helper of mount(8).
//!
//! The kernel lists a mount with the type `fuse.dfs`. So to remount a directory that is not in
//! fstab, mount(8) runs `mount.fuse.dfs`, and passes the options that the kernel lists.

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use dfs_client::PROGRAM;
use std::ffi::OsString;
use std::path::Path;

/// The names under which mount(8) runs the program.
const HELPER_NAMES: [&str; 2] = ["mount.dfs", "mount.fuse.dfs"];
/// Options that only the kernel adds to those of a mount.
const FROM_KERNEL: &str = "user_id group_id default_permissions seclabel";
/// Options that only concern mount(8) and systemd, or that ask for what a mount does anyway.
const HARMLESS: &str = "defaults rw auto noauto nofail _netdev user users nouser owner group \
                        comment exec async nodev nosuid noatime norelatime nodiratime nolazytime \
                        acl user_xattr fg intr silent loud";
/// Options that are passed on to `dfs-cli mount`, with `-` in place of `_`.
const PASSED: &[&str] = &[
    "prefix",
    "allow_other",
    "personal",
    "shared",
    "write_back",
    "rescue_dir",
    "sync",
    "dirsync",
    "no_leases",
    "noexec",
    "32bit",
    "temp_dir",
    "inode_cache",
    "buffer_size",
    "threads",
    "log",
    "log_opens",
    "timeout",
    "bwlimit",
    "remount",
];

/// Mount a cluster, for `mount -t dfs` and /etc/fstab
#[derive(Debug, Parser)]
#[command(name = "mount.dfs")]
struct HelperArgs {
    /// Cluster name, CLUSTER:PATH, or path to a cluster directory or file
    cluster: OsString,
    /// Local directory on which to mount the cluster
    directory: OsString,
    /// ro, bg, remount, prefix=NAME, allow_other, personal, shared, write_back, rescue_dir=DIR,
    /// sync, dirsync, noexec, 32bit, no_leases, temp_dir=DIR, inode_cache=SIZE, buffer_size=SIZE,
    /// threads=COUNT, log=FILE, log_opens, timeout=TIME, bwlimit=RATE
    #[arg(short, value_delimiter = ',')]
    options: Vec<String>,
    /// Only warn about unknown options
    #[arg(short)]
    sloppy: bool,
    #[arg(short = 'n', short_alias = 'v', action = clap::ArgAction::Count, hide = true)]
    _ignored: u8,
}

/// Returns why a mount cannot honour a common option, or `None` for any other option.
fn reason_to_ignore(name: &str) -> Option<&'static str> {
    match name {
        "suid" => Some("set-ID bits and capabilities never take effect in a mount"),
        "dev" => Some("devices cannot be opened in a mount"),
        "atime" | "diratime" | "relatime" | "strictatime" => {
            Some("reads never change access times")
        }
        "lazytime" => Some("times are stored with each change"),
        "hard" => Some("calls fail when the cluster does not respond within timeout=TIME"),
        _ => None,
    }
}

/// Returns the warning about an option that is accepted, but has no effect.
pub fn warning(name: &str) -> String {
    let reason = reason_to_ignore(name).unwrap_or("it is unknown");
    format!("warning: ignoring the option {name}: {reason}")
}

/// Returns this process's arguments, translated to `dfs-cli mount` if it runs as `mount.dfs`.
pub fn arguments() -> Result<Vec<OsString>, clap::Error> {
    let raw_arguments: Vec<OsString> = std::env::args_os().collect();
    let is_helper =
        |program: &OsString| HELPER_NAMES.iter().any(|name| Path::new(program).ends_with(name));
    if !raw_arguments.first().is_some_and(is_helper) {
        return Ok(raw_arguments);
    }

    let helper = HelperArgs::try_parse_from(raw_arguments)?;
    let mut arguments: Vec<OsString> =
        [PROGRAM, "mount", "--detach", "--wait", "--if-absent"].map(Into::into).into();

    // Pass `CLUSTER:PATH` as the positional source, and a plain name or path with `--cluster`.
    let has_cluster_prefix =
        helper.cluster.to_string_lossy().split('/').next().is_some_and(|first| first.contains(':'));
    if !has_cluster_prefix {
        arguments.push("--cluster".into());
    }
    arguments.extend([helper.cluster, helper.directory]);

    // With `remount`, only warn about unknown options, because another kernel may list more.
    let is_remount = helper.options.iter().any(|option| option == "remount");
    for option in helper.options {
        // `value` is empty, or starts with `=`.
        let (name, value) = option.split_at(option.find('=').unwrap_or(option.len()));
        let is_in = |list: &str| list.split(' ').any(|listed_name| listed_name == name);
        let is_harmless =
            is_in(HARMLESS) || name.starts_with("x-") || (is_remount && is_in(FROM_KERNEL));

        if name == "ro" {
            arguments.push("--read-only".into());
        } else if name == "bg" {
            arguments.push("--wait-in-background".into());
        } else if PASSED.contains(&name) {
            arguments.push(format!("--{}{value}", name.replace('_', "-")).into());
        } else if is_harmless {
            continue;
        } else if reason_to_ignore(name).is_some() || helper.sloppy || is_remount {
            arguments.push(format!("--ignored-option={name}").into());
        } else {
            let message =
                format!("unknown option {name}; the options are ro, bg, {}", PASSED.join(", "));
            return Err(HelperArgs::command().error(ErrorKind::InvalidValue, message));
        }
    }

    Ok(arguments)
}
