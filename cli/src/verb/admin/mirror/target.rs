//! `mirror add`, `verify`, `resync` and `promote`, which run on a machine of the target cluster.
//!
//! They need the key for the source cluster, which is stored on that machine.

use super::prepare::SetupSummary;
use super::{DirectoryArgs, confirm};
use crate::command::deletion::DeletionArgs;
use crate::command::machine_options::MachineArgs;
use crate::command::name_argument::directory_name;
use crate::command::runtime::run_with_client;
use crate::verb::machine::join::read_invitation;
use crate::view::output::{note, print, show};
use crate::view::table::count;
use clap::Args;
use dfs_client::failure::Failure;
use dfs_client::rate_limit::RateLimit;
use dfs_client::report::moment::{parse_span, span, utc};
use dfs_client::report::{
    DifferenceReport, MirrorVerifyReport, mirror_name, mirror_progress, mirror_split_links,
};
use dfs_client::{
    Advice, Client, ComparedBytes, FileName, MirrorError, MirrorJob, Mirrors, Promotion,
    RoundLimits, RoundProgress, SourceVersions, TargetOptions, World, advice,
};
use dfs_core::types::time::Timestamp;
use dfs_core::wire::metadata::{
    MirrorChange, MirrorPace, MirrorRefusal, MirrorStatus, MirrorWork, SnapshotInfo,
};
use dfs_machine::directory::MachineDirectory;
use dfs_machine::mirror::MachineMirror;
use std::path::Path;
use std::time::Duration;

const ADD_HELP: &str = "\
Examples:
  dfs-cli mirror add projects --from INVITATION
  dfs-cli mirror add projects --from - --every 5m --limit 50MiB < invitation
  dfs-cli mirror add projects --from INVITATION --keep before-failback

Run it as root on a machine in the target cluster. That machine's service runs the mirror. Repeat \
it on a second machine so that either one can take over. The same command also replaces a revoked \
key.";

const VERIFY_HELP: &str = "\
Examples:
  dfs-cli mirror verify projects
  dfs-cli mirror verify projects --all

Compares all names and attributes, and a sample of the data. The service also does this once a \
week. Mirroring pauses during the check. The exit code is 7 if anything differs, even \
hard links that a site cannot keep. After it has found differences, it reads all data.";

const RESYNC_HELP: &str = "\
Examples:
  dfs-cli mirror resync projects
  dfs-cli mirror resync projects --from INVITATION      if the source was recreated

The copy is updated to match the source, even if the source is empty or older. The copy's latest \
snapshot is put on hold first.";

const PROMOTE_HELP: &str = "\
Examples:
  dfs-cli mirror promote projects            after `dfs-cli mirror demote` at the source
  dfs-cli mirror promote projects --force    if the source is lost, along with its latest changes

With --force, a demoted source also becomes writable again. Never write at both sites: their \
changes cannot be merged.";

/// What a target lacks after a forced promotion.
const FORCED_LOSS: &str = "any later changes at the source are missing";

/// The things that a mirror does not copy, as text for the user.
const LEFT_OUT: &str = "users, keys, grants, quotas, redundancy, trash, locks, bucket settings, \
                        older versions and retention";

#[derive(Args, Debug)]
struct PlaceArgs {
    #[command(flatten)]
    place: DirectoryArgs,
    #[command(flatten)]
    machine: MachineArgs,
}

#[derive(Args, Debug)]
pub struct PaceArgs {
    /// Interval between rounds [default: 1m]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    every: Option<Duration>,
    /// Bandwidth limit per second for reading from the source, such as 50MiB; 0 means no limit
    #[arg(long, value_name = "RATE")]
    limit: Option<RateLimit>,
}

#[derive(Args, Debug)]
#[command(after_help = ADD_HELP)]
pub struct AddArgs {
    #[command(flatten)]
    target: PlaceArgs,
    /// The invitation from `dfs-cli mirror allow`, or - to read it from standard input
    #[arg(long, value_name = "INVITATION")]
    from: String,
    /// The directory at the source, if the invitation allows several
    #[arg(long, value_name = "DIRECTORY", value_parser = directory_name())]
    source: Option<FileName>,
    #[command(flatten)]
    pace: PaceArgs,
    /// If the directory has changes that are not at the source, save them as a held snapshot with
    /// this name
    #[arg(long, value_name = "NAME")]
    keep: Option<String>,
    /// Accept a versioned bucket, and copy only its current objects
    #[arg(long)]
    current_only: bool,
    /// Accept an encrypted source, although this cluster is not encrypted
    #[arg(long)]
    allow_unencrypted: bool,
    /// Do not keep 24 hourly and 7 daily snapshots of the copy
    #[arg(long)]
    no_schedule: bool,
    #[command(flatten)]
    deletion: DeletionArgs,
}

#[derive(Args, Debug)]
#[command(after_help = VERIFY_HELP)]
pub struct VerifyArgs {
    #[command(flatten)]
    target: PlaceArgs,
    /// Read all data at both sites
    #[arg(long)]
    all: bool,
    /// Print JSON (described in docs/reference/json.md)
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
#[command(after_help = RESYNC_HELP)]
pub struct ResyncArgs {
    #[command(flatten)]
    target: PlaceArgs,
    /// Follow the source of this invitation from now on; - reads it from standard input
    #[arg(long, value_name = "INVITATION")]
    from: Option<String>,
    /// The directory at that source, if the invitation allows several
    #[arg(long, value_name = "DIRECTORY", value_parser = directory_name(), requires = "from")]
    source: Option<FileName>,
    /// Accept a versioned bucket as that source
    #[arg(long, requires = "from")]
    current_only: bool,
    /// Accept an encrypted source, although this cluster is not encrypted
    #[arg(long, requires = "from")]
    allow_unencrypted: bool,
}

#[derive(Args, Debug)]
#[command(after_help = PROMOTE_HELP)]
pub struct PromoteArgs {
    #[command(flatten)]
    target: PlaceArgs,
    /// Continue from the last complete snapshot without contacting the source
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation if hard links have become separate files
    #[arg(short, long)]
    yes: bool,
}

/// Parses the argument of `--every`.
fn interval(text: &str) -> Result<Duration, String> {
    let time = parse_span(text).map_err(|error| error.to_string())?;
    if time >= MirrorPace::INTERVAL_MIN {
        Ok(time)
    } else {
        Err("it must be at least a second".to_owned())
    }
}

/// Says what a target lacks after a planned switch, as far as the source knows.
fn planned_loss(has_interrupted_writes: Option<bool>) -> Advice {
    match has_interrupted_writes {
        Some(false) => advice!("no synced data is missing, and no mount reported other writes"),
        Some(true) => advice!(
            "programs were still writing at the source, and their unsynced changes are missing; \
             run {} there to list them",
            "mirror demote"
        ),
        None => advice!(
            "that is everything the source stored, but it cannot tell whether programs were still \
             writing"
        ),
    }
}

/// Warns if the target lacks hard links of its source, and returns true if so.
fn warn_of_split_links(status: &MirrorStatus) -> bool {
    mirror_split_links(status).inspect(|text| note(format_args!("warning: {text}"))).is_some()
}

fn show_progress(work: MirrorWork) {
    note(mirror_progress(work));
}

/// Copies the source's latest changes once, and returns the totals of files and bytes.
async fn run_round(
    mirrors: &Mirrors,
    source: &Client,
    progress: &RoundProgress,
) -> Result<MirrorWork, MirrorError> {
    mirrors.run_round(source, RoundLimits::default(), progress).await?;
    Ok(progress.work(MirrorJob::Update))
}

/// Opens this machine's directory. If `cluster` is a local one, it defaults to the first machine.
pub fn open_machine(machine: &MachineArgs, cluster: &Path) -> Result<MachineDirectory, Failure> {
    let local_machine = dfs_lab::launcher::Layout::of(cluster)?.first_machine();
    MachineArgs { dir: machine.dir.clone().or(local_machine) }.open()
}

impl PlaceArgs {
    /// Runs `command` on the directory's mirror, with access to this machine's key for the source.
    ///
    /// The process switches to the Unix user of the machine's service, but connects with the
    /// caller's client file.
    fn run<T>(
        &self,
        command: impl AsyncFnOnce(&World, &MachineMirror<'_>, &Mirrors) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let DirectoryArgs { directory, cluster } = &self.place;
        let cluster = cluster.of([directory])?;

        let machine = open_machine(&self.machine, &cluster.path()?)
            .map_err(|failure| failure.hint("run this as root on a machine in the cluster"))?;

        run_with_client(
            |world| machine.privileges.as_caller(|| cluster.client(world)),
            async |world, client| {
                let machine_mirror =
                    MachineMirror::new(world, &machine, client, directory.name.clone()).await?;
                command(world, &machine_mirror, &client.mirrors(directory.name.clone())).await
            },
        )
    }
}

impl PaceArgs {
    /// Returns `pace` with its interval and rate limit overridden by `--every` and `--limit`.
    fn merged_into(&self, pace: MirrorPace) -> MirrorPace {
        let bytes_per_second_max = self.limit.map_or(pace.bytes_per_second_max, |limit| limit.0);
        MirrorPace { interval: self.every.unwrap_or(pace.interval), bytes_per_second_max }
    }

    /// Sets the mirror's interval (`--every`) and rate limit (`--limit`), if either has changed.
    pub async fn apply(&self, mirrors: &Mirrors) -> Result<(), Failure> {
        let old_pace =
            mirrors.show().await?.target().ok_or(MirrorError::from(MirrorRefusal::NotTarget))?.pace;
        let new_pace = self.merged_into(old_pace);

        if new_pace != old_pace {
            mirrors.change(MirrorChange::SetPace(new_pace)).await?;
        }
        Ok(())
    }
}

impl AddArgs {
    /// Makes the directory a read-only copy of the source that issued the invitation.
    pub fn run(&self) -> Result<(), Failure> {
        let invitation = read_invitation(&self.from, "mirror allow")?;
        let directory = &self.target.place.directory;
        // Reject a mistyped `CLUSTER:` prefix, and an invalid snapshot name in `--keep`.
        directory.check_new()?;
        if let Some(name) = &self.keep {
            SnapshotInfo::check_name(name).map_err(Failure::usage)?;
        }

        let options = TargetOptions {
            pace: self.pace.merged_into(MirrorPace::default()),
            needs_schedule: !self.no_schedule,
            keep: self.keep.clone(),
            accepts_versions: self.current_only,
            accepts_plain_text: self.allow_unencrypted,
        };

        self.target.run(async |world, machine_mirror, mirrors| {
            // Ask before joining the source, which uses up the invitation.
            if options.needs_schedule {
                let loss = mirrors.deletion_by_default_schedule().await?;
                let outcome = self.deletion.confirm(world, loss.as_slice()).await;
                outcome.map_err(|failure| {
                    failure.hint("--no-schedule keeps these snapshots, and --yes deletes them")
                })?;
            }

            let source = machine_mirror.join_source(&invitation, self.source.as_ref()).await?;
            let name = mirror_name(&source.status);

            // If the directory has diverged from the source, list the changes before failing.
            let outcome = machine_mirror.add(source, &options).await;
            if let Err(MirrorError::Diverged(changes)) = &outcome {
                for change in changes.iter() {
                    print(format_args!("{}\n", DifferenceReport::from(change.clone())))?;
                }
            }
            outcome?;

            // Set `--every` and `--limit` also if the mirror already existed.
            self.pace.apply(mirrors).await?;
            note(format_args!(
                "{directory} is read-only and follows {name} in the cluster {}",
                invitation.cluster
            ));
            if let Some(snapshot) = &self.keep {
                note(format_args!("any local changes were saved in the held snapshot {snapshot}"));
            }
            note(format_args!("not copied: {LEFT_OUT}"));
            note(advice!(
                "after the first round, {} can copy the users, grants, quotas and buckets",
                "mirror prepare"
            ));
            note(advice!("this machine's service runs the mirror; see {}", "mirror status"));
            Ok(())
        })
    }
}

impl VerifyArgs {
    /// Compares the mirror's last snapshot with its source, and fails if they differ.
    pub fn run(&self) -> Result<(), Failure> {
        let bytes = if self.all { ComparedBytes::All } else { ComparedBytes::Sample };
        let verify = async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
            Ok((
                mirrors.verify(source, bytes, progress).await?,
                progress.work(MirrorJob::Verification),
            ))
        };

        // Stop the background service's copying, and verify in this process.
        let (comparison, work) = self.target.run(async |_, machine_mirror, _| {
            machine_mirror.take_over(MirrorJob::Verification, &show_progress, verify).await
        })?;

        let lines = || {
            comparison
                .named
                .iter()
                .map(|(name, difference)| format!("{name}: {difference}\n"))
                .collect::<String>()
        };
        show(self.json, || MirrorVerifyReport::new(&comparison, work), lines)?;
        for name in &comparison.split_names {
            note(format_args!("{name}: its hard links are separate files at one site"));
        }

        if comparison.differences > 0 {
            let message = format!(
                "{} from the source",
                count(comparison.differences, "name differs", "names differ")
            );
            return Err(
                Failure::integrity(message).hint(advice!("{} repairs the copy", "mirror resync"))
            );
        }

        if comparison.split_links > 0 {
            let names = count(comparison.split_links, "name differs", "names differ");
            return Err(Failure::integrity(format!("the hard links of {names} between the sites"))
                .hint(advice!(
                    "replace the links with copies at the source, or delete the snapshots that \
                     separate them and run {}; a versioned bucket can have no links",
                    "mirror resync"
                )));
        }

        note(format_args!(
            "the snapshot of {} UTC matches its source: {}",
            utc(comparison.time),
            mirror_progress(work)
        ));
        Ok(())
    }
}

impl ResyncArgs {
    /// Makes the mirror equal to its source again. With `--from`, switches to a new source first.
    pub fn run(&self) -> Result<(), Failure> {
        let invitation =
            self.from.as_deref().map(|text| read_invitation(text, "mirror allow")).transpose()?;

        self.target.run(async |_, machine_mirror, mirrors| {
            let source = match &invitation {
                Some(invitation) => {
                    Some(machine_mirror.join_source(invitation, self.source.as_ref()).await?)
                }
                None => None,
            };
            if let Some(source) = source.as_ref().filter(|_| !self.allow_unencrypted) {
                machine_mirror.check_encryption(source).await?;
            }

            let versions = if self.current_only {
                SourceVersions::CurrentOnly
            } else {
                SourceVersions::Refuse
            };
            machine_mirror.resync(source, versions).await?;
            note(
                "the last snapshot is held; if this command is interrupted, the service \
                 continues the resync",
            );

            // Copy in this process instead of the background service, and show the progress.
            let work =
                machine_mirror.take_over(MirrorJob::Update, &show_progress, run_round).await?;
            note(format_args!("the copy follows its source again: {}", mirror_progress(work)));
            warn_of_split_links(&mirrors.show().await?);
            Ok(())
        })
    }
}

impl PromoteArgs {
    /// Promotes a mirror's read-only copy to a writable directory.
    ///
    /// Without `--force`, it first copies the source's last changes.
    pub fn run(&self) -> Result<(), Failure> {
        let place = &self.target.place;

        // The final step of all three cases below: make the directory writable, and report which
        // snapshot it contains.
        let promote = async |world: &World, client: &Client, mirrors: &Mirrors, loss_note: &str| {
            let status = mirrors.show().await?;
            if status.mirror.is_none() {
                return Err(super::no_role(&place.directory));
            }

            // No question may delay the recovery from a disaster.
            if warn_of_split_links(&status) && !self.force {
                let question = "a write to one of these names will not reach the others; promote";
                confirm(world, self.yes, question).await?;
            }

            let promotion = if self.force { Promotion::Forced } else { Promotion::Checked };
            let snapshot = mirrors.promote(promotion).await?;
            note(format_args!("{} is writable", place.directory));
            if let Some(snapshot) = snapshot {
                note(format_args!("its contents are from {} UTC; {loss_note}", utc(snapshot.time)));

                if self.force {
                    // A round may have completed since the status was read.
                    let checkpoint_time = status.target().and_then(|role| role.checkpoint_time());
                    let time = checkpoint_time.filter(|time| time.wall == snapshot.time);
                    let new_time = Timestamp { cluster: status.now, wall: snapshot.time };
                    let age = status.age(time.unwrap_or(new_time));
                    note(format_args!("that state is {} old", span(age)));
                }
            }
            if let Some(setup) = SetupSummary::of(client, &status).await {
                note(format_args!("setup: {}", setup.text));
            }
            Ok(())
        };

        // With `--force`, promote at once, without contacting the source cluster.
        if self.force {
            return place.run(async |world, client, mirrors| {
                promote(world, client, mirrors, FORCED_LOSS).await
            });
        }

        self.target.run(async |world, machine_mirror, mirrors| {
            // If this directory is not a mirror's target, it has no source to copy from.
            if mirrors.show().await?.target().is_none() {
                return promote(world, machine_mirror.admin(), mirrors, FORCED_LOSS).await;
            }

            // Otherwise stop the background service's copying (`take_over`), copy the source's last
            // changes in this process, and then promote.
            let copy_and_promote =
                async |mirrors: &Mirrors, source: &Client, progress: &RoundProgress| {
                    mirrors.run_last_round(source, RoundLimits::default(), progress).await?;
                    let loss_note = planned_loss(mirrors.has_interrupted_writes(source).await?);
                    promote(world, machine_mirror.admin(), mirrors, &loss_note.to_string())
                        .await
                        .map_err(|failure: Failure| MirrorError::Caller(failure.into()))
                };
            machine_mirror.take_over(MirrorJob::Update, &show_progress, copy_and_promote).await
        })
    }
}
