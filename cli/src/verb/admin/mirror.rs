//! `mirror`: keeps a copy of a directory in another cluster, and switches between the sites.

mod encryption;
mod prepare;
mod target;

use crate::command::confirmation::{check_can_confirm, confirmed};
use crate::command::connect::ClusterArgs;
use crate::command::machine_options::MachineArgs;
use crate::command::remote_path::remote_path;
use crate::verb::access::principal_name;
use crate::verb::machine::invite::validity;
use crate::view::output::{note, print, print_lines};
use crate::view::table::labelled;
use clap::{Args, Subcommand};
use dfs_client::failure::Failure;
use dfs_client::naming::remote_path::RemotePath;
use dfs_client::report::moment::span;
use dfs_client::report::{MirrorReport, mirror_details};
use dfs_client::{Client, ClientError, MirrorError, Mirrors, World, advice};
use dfs_core::wire::metadata::{
    InvitedRole, JoinRefusal, MirrorChange, MirrorRefusal, SourceWriter,
};
use encryption::CopyEncryption;
use prepare::{PrepareArgs, SetupSummary};
use std::time::Duration;
use target::{AddArgs, PaceArgs, PromoteArgs, ResyncArgs, VerifyArgs};

const EXAMPLES: &str = "\
Examples:
  dfs-cli mirror allow projects site-b             at the source; prints an invitation
  dfs-cli mirror add projects --from INVITATION    on a machine at the target site
  dfs-cli mirror prepare projects                  at the target: users, grants, quotas and \
buckets
  dfs-cli mirror status
  dfs-cli mirror demote projects                   a planned switchover: first at the source,
  dfs-cli mirror promote projects                  then at the target (--force if the source is \
lost)

The copy is read-only. Its last complete state is in DIRECTORY/.snapshots/latest. See \
docs/operating/mirror.md for the runbooks.";

const CONFIRM_HELP: &str = "\
Example:
  dfs-cli mirror confirm projects

A metadata backup records the roles as they were when it was taken. Confirm only if the sites \
have not switched roles since then. Otherwise use `dfs-cli mirror promote --force` at the site \
that receives writes, and `dfs-cli mirror add` at the other.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct MirrorArgs {
    #[command(subcommand)]
    verb: MirrorVerb,
}

#[derive(Debug, Subcommand)]
enum MirrorVerb {
    /// Let another site copy a directory, and print its invitation
    #[command(after_help = EXAMPLES)]
    Allow(AllowArgs),
    /// Mirror a directory from another site
    Add(AddArgs),
    /// Copy the source's users, groups, grants, quotas and buckets to the target
    Prepare(PrepareArgs),
    /// Show the lag, the progress and the last error
    #[command(after_help = EXAMPLES)]
    Status(StatusArgs),
    /// Change how often and how fast a target copies
    #[command(after_help = "Example:\n  dfs-cli mirror set projects --every 5m --limit 20MiB")]
    Set(SetArgs),
    /// Stop copying until `resume`
    #[command(after_help = "Example:\n  dfs-cli mirror pause projects")]
    Pause(DirectoryArgs),
    /// Resume a paused mirror
    #[command(after_help = "Example:\n  dfs-cli mirror resume projects")]
    Resume(DirectoryArgs),
    /// Compare a target's latest snapshot with its source
    Verify(VerifyArgs),
    /// Compare both trees and copy the differences, if they have no snapshot in common
    Resync(ResyncArgs),
    /// Make a source read-only, for a planned switchover
    #[command(after_help = EXAMPLES)]
    Demote(ConfirmedArgs),
    /// Make a target writable
    Promote(PromoteArgs),
    /// Confirm a directory's role after a metadata recovery
    #[command(after_help = CONFIRM_HELP)]
    Confirm(DirectoryArgs),
    /// Remove a mirror at this site, keeping its files
    #[command(after_help = "Example:\n  dfs-cli mirror remove projects\n\nRun it at both sites. \
                            A target becomes writable.")]
    Remove(ConfirmedArgs),
}

#[derive(Args, Debug)]
struct DirectoryArgs {
    /// Directory in the cluster
    #[arg(value_parser = remote_path())]
    directory: RemotePath,
    #[command(flatten)]
    cluster: ClusterArgs,
}

#[derive(Args, Debug)]
struct AllowArgs {
    #[command(flatten)]
    place: DirectoryArgs,
    /// Name of the other site; it becomes a user who can only read this directory
    #[arg(value_parser = principal_name)]
    site: String,
    /// How many machines at that site can use the invitation
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// How long the invitation is valid, at most 30 days
    #[arg(long = "for", value_name = "TIME", default_value = "1d", value_parser = validity)]
    time: Duration,
}

#[derive(Args, Debug)]
struct StatusArgs {
    /// Only this directory
    #[arg(value_parser = remote_path())]
    directory: Option<RemotePath>,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    machine: MachineArgs,
}

#[derive(Args, Debug)]
#[command(group = clap::ArgGroup::new("choices").required(true).multiple(true).args(["every", "limit"]))]
struct SetArgs {
    #[command(flatten)]
    place: DirectoryArgs,
    #[command(flatten)]
    pace: PaceArgs,
}

#[derive(Args, Debug)]
struct ConfirmedArgs {
    #[command(flatten)]
    place: DirectoryArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl MirrorArgs {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            MirrorVerb::Allow(arguments) => arguments
                .place
                .run(async |_, client, mirrors| arguments.allow(client, mirrors).await),
            MirrorVerb::Add(arguments) => arguments.run(),
            MirrorVerb::Prepare(arguments) => arguments.run(),
            MirrorVerb::Status(arguments) => arguments.run(),
            MirrorVerb::Set(arguments) => {
                arguments.place.run(async |_, _, mirrors| arguments.pace.apply(mirrors).await)
            }
            MirrorVerb::Pause(arguments) => arguments.apply(MirrorChange::Pause),
            MirrorVerb::Resume(arguments) => arguments.apply(MirrorChange::Resume),
            MirrorVerb::Confirm(arguments) => arguments.apply(MirrorChange::Confirm),
            MirrorVerb::Verify(arguments) => arguments.run(),
            MirrorVerb::Resync(arguments) => arguments.run(),
            MirrorVerb::Demote(arguments) => arguments
                .place
                .run(async |world, client, mirrors| arguments.demote(world, client, mirrors).await),
            MirrorVerb::Promote(arguments) => arguments.run(),
            MirrorVerb::Remove(arguments) => arguments
                .place
                .run(async |world, _, mirrors| arguments.remove(world, mirrors).await),
        }
    }
}

impl DirectoryArgs {
    /// Connects to the directory's cluster, and runs `command` on the directory's mirror.
    fn run<T>(
        &self,
        command: impl AsyncFnOnce(&World, &Client, &Mirrors) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        self.cluster.of([&self.directory])?.run(async |world, client| {
            command(world, client, &client.mirrors(self.directory.name.clone())).await
        })
    }

    /// Applies `change` to the directory's mirror, and reports it.
    fn apply(&self, change: MirrorChange) -> Result<(), Failure> {
        self.run(async |_, _, mirrors| {
            mirrors.change(change.clone()).await?;
            note(format_args!("{change} of {}", self.directory));
            Ok(())
        })
    }
}

impl AllowArgs {
    /// Lets the other site read the directory, and prints an invitation for that site.
    async fn allow(&self, client: &Client, mirrors: &Mirrors) -> Result<(), Failure> {
        // Invitations need a cluster that signs certificates itself. Only such a cluster has
        // renewable credentials.
        if !client.joining().credentials().is_renewable() {
            return Err(ClientError::Refused(JoinRefusal::NoIssuer.into()).into());
        }

        mirrors.allow(&self.site).await?;
        let invitation = client
            .joining()
            .invite(InvitedRole::User(self.site.clone()), self.uses, self.time)
            .await?;
        print(invitation.reveal() + "\n")?;

        let site = &self.site;
        let directory = &self.place.directory;
        let time = span(self.time);
        note(format_args!(
            "{site} can now read {directory}, but not change it; send the invitation over a \
             secure channel"
        ));
        note(advice!(
            "within {time}, run this on a machine at that site: {:#}",
            "mirror add DIRECTORY --from INVITATION"
        ));
        Ok(())
    }
}

impl StatusArgs {
    /// Prints the status of the given directory's mirror, or of all mirrors.
    fn run(&self) -> Result<(), Failure> {
        let fetch = async |_: &World, client: &Client| {
            let statuses = match &self.directory {
                Some(path) => vec![client.mirrors(path.name.clone()).show().await?],
                None => Mirrors::list(client.tree()).await?,
            };

            let mut mirrors = Vec::new();
            for status in statuses.into_iter().filter(|status| status.mirror.is_some()) {
                let setup = SetupSummary::of(client, &status).await;
                mirrors.push((status, setup));
            }
            Ok((mirrors, client.admin().settings().await?.is_encrypted))
        };
        let cluster = self.cluster.of(&self.directory)?;
        let (mirrors, is_encrypted) = cluster.run(fetch)?;

        let statuses: Vec<_> = mirrors.iter().map(|(status, _)| status).collect();
        let path = cluster.choice.path_without_note()?;
        let encryption = CopyEncryption::of(&statuses, is_encrypted, &self.machine, &path)?;
        let rows = mirrors.iter().zip(encryption);

        match (&self.directory, &mirrors[..]) {
            (Some(path), []) => Err(no_role(path)),
            _ if self.json => print_lines(rows.map(|((status, setup), encryption)| MirrorReport {
                encryption: encryption.map(CopyEncryption::word),
                setup_differences: setup.as_ref().and_then(|setup| setup.differences),
                ..MirrorReport::from(status)
            })),
            (None, []) => {
                note(advice!("there are no mirrors; see {}", "mirror --help"));
                Ok(())
            }
            _ => {
                let sections = rows.map(|((status, setup), encryption)| {
                    let mut lines = mirror_details(status);
                    lines.extend(encryption.map(|state| ("encryption", state.text().to_owned())));
                    lines.extend(setup.as_ref().map(|setup| ("setup", setup.text.clone())));
                    labelled(lines)
                });
                print(sections.collect::<Vec<_>>().join("\n"))
            }
        }
    }
}

/// Returns the failure for a directory that is neither a mirror's source nor its target.
fn no_role(directory: &RemotePath) -> Failure {
    Failure::not_found(format_args!("{directory} is not part of a mirror"))
        .hint(advice!("see {}", "mirror status"))
}

/// Asks `question` unless `--yes` was given. Fails if the user declines.
async fn confirm(world: &World, yes: bool, question: &str) -> Result<(), Failure> {
    check_can_confirm(yes)?;
    let is_confirmed = yes || confirmed(world, format!("{question}? [y/N] ")).await?;
    is_confirmed.ok_or_else(|| Failure::other("nothing was changed"))
}

impl ConfirmedArgs {
    /// Makes the source directory read-only, as the first step of a planned switch.
    async fn demote(
        &self,
        world: &World,
        client: &Client,
        mirrors: &Mirrors,
    ) -> Result<(), Failure> {
        let directory = &self.place.directory;
        let status = mirrors.show().await?;
        // Only a mirror's source can be demoted. `target()` is `Some` if this directory is the
        // copy.
        if status.mirror.is_none() || status.target().is_some() {
            return Err(MirrorError::from(MirrorRefusal::NotSource).into());
        }

        let writers = mirrors.writers().await?;
        for writer in &writers.named {
            note(writer);
        }
        if writers.has_writers.is_none() {
            note("the cluster cannot tell which mounts are writing; check them yourself");
        }

        // Ask only if somebody writes, locks or holds a file. A demotion waits for queued changes.
        let mut is_used =
            writers.named.iter().any(|writer| !matches!(writer, SourceWriter::Queue(_)));
        for session in client.sessions().list().await? {
            let claims = client.sessions().claims(session.id).await?;
            if let Some(claim) =
                claims.iter().find(|claim| claim.name.as_bytes().starts_with(&directory.prefix()))
            {
                let label = session.label.escape_debug();
                note(format_args!(
                    "the mount {label} of {} locks or holds {}",
                    session.user, claim.name
                ));
                is_used = true;
            }
        }
        if is_used {
            confirm(
                world,
                self.yes,
                "these programs will get errors and lose any unsynced changes; demote",
            )
            .await?;
        }

        mirrors.change(MirrorChange::Demote).await?;
        for writer in mirrors.writers().await?.named {
            note(format_args!(
                "{writer}; changes that were not stored will be missing at the other site"
            ));
        }
        note(advice!(
            "{directory} is read-only; now run this at the other site: {:#}",
            "mirror promote DIRECTORY"
        ));
        Ok(())
    }

    /// Ends the mirror at this site, after a confirmation. The files stay.
    async fn remove(&self, world: &World, mirrors: &Mirrors) -> Result<(), Failure> {
        let directory = &self.place.directory;
        let status = mirrors.show().await?;
        if status.mirror.is_none() {
            return Err(no_role(directory));
        }

        // `target()` is `Some` if this directory is the copy, and `None` if it is the source. A
        // copy has no checkpoint until its first round of copying has finished.
        let effect = match status.target() {
            Some(target) if target.checkpoint.is_none() => "leave an incomplete copy",
            Some(_) => "make the copy writable",
            None => "delete the snapshots that the other sites need to continue mirroring",
        };
        confirm(world, self.yes, &format!("stop mirroring {directory} and {effect}")).await?;

        mirrors.remove().await?;
        note(format_args!(
            "{directory} is now an ordinary directory; run the same command at the other site"
        ));
        Ok(())
    }
}
