//! Guarantee 104: what work in a mount costs in requests, log entries and memory.
//!
//! A busy machine must not fail these tests. So each budget has two parts: what the work costs, and
//! what each timer of the mount adds whenever it expires during the work. A stall before the work
//! can also end a lease, so a budget has to be met only once in several attempts. The simulator
//! checks tighter budgets on a virtual clock.

use dfs_core::limit::{BURST_CHANGES, BURST_REST, CREATION_DELAY, WRITE_BACK_DELAY};
use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::metrics::{metrics, value};
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use std::fs;
use std::time::{Duration, Instant};

/// How long a mount caches attributes, listings and the free space.
const CACHE_TIME: Duration = Duration::from_secs(1);
/// The requests or log entries that the periodic work of nodes and mounts may add in one second.
const BACKGROUND_COST: u64 = 8;

/// The load that some work caused on a cluster with one metadata node and one storage node.
#[derive(Debug)]
struct Cost {
    /// All requests except the renewals of leases.
    requests: u64,
    /// The requests for the attributes of a known inode.
    refreshes: u64,
    /// The new entries in the Raft log.
    entries: u64,
    duration: Duration,
}

impl Cost {
    /// Returns how often a timer that the work itself starts can have expired.
    fn expiries(&self, timer: Duration) -> u64 {
        (self.duration.as_nanos() / timer.as_nanos()) as u64
    }

    /// Returns the allowance for periodic work, which may be due at the very start.
    fn background(&self) -> u64 {
        BACKGROUND_COST * (1 + self.expiries(CACHE_TIME))
    }

    /// Fails with a message if `count` exceeds `budget` and the allowance for periodic work.
    fn check(&self, subject: &str, count: u64, budget: u64) -> Result<(), String> {
        let budget = budget + self.background();
        if count <= budget {
            Ok(())
        } else {
            Err(format!("{count} {subject} > {budget}: {self:?}"))
        }
    }
}

/// Runs `attempt` on a new cluster until it meets its budgets. Panics after five misses.
///
/// Load only ever adds to a cost, whereas a regression misses the budget each time.
#[track_caller]
fn meet_budgets(options: &[&str], attempt: impl Fn(&Mounted) -> Result<(), String>) {
    let mut misses = Vec::new();
    while let Err(miss) = attempt(&Mounted::new(Cluster::start(1, 1), options)) {
        misses.push(miss);
        assert!(misses.len() < 5, "{options:?}: {misses:#?}");
    }
}

/// A reading of the cluster's counters. A [`Cost`] is the difference between two of them.
struct Counters {
    requests: u64,
    refreshes: u64,
    entries: u64,
}

/// Runs `work`, and measures its cost with the nodes' metrics.
#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn cost(mount: &Mounted, work: impl FnOnce()) -> Cost {
    let addresses = ["metadata-1", "storage-1"].map(|node| mount.cluster.address(node));
    let read_counters = || {
        let pages = addresses.each_ref().map(|address| metrics(address)).concat();
        let count = |label: &str| -> u64 {
            let lines = pages
                .lines()
                .filter(|line| line.starts_with("dfs_requests_total") && line.contains(label));
            lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
        };
        // A stall makes a mount advance the mtime of an open file, with one entry each time.
        let touches = count("\"touch_files");
        Counters {
            requests: count("\"namespace") + count("\"chunks")
                - count("\"renew_leases")
                - count("\"report_writes")
                - touches,
            refreshes: count("\"find_entry"),
            entries: (value(&pages, "dfs_raft_last_index") as u64).saturating_sub(touches),
        }
    };

    let start = Instant::now();
    let before = read_counters();
    work();
    let after = read_counters();

    Cost {
        requests: after.requests - before.requests,
        refreshes: after.refreshes - before.refreshes,
        entries: after.entries.saturating_sub(before.entries),
        duration: start.elapsed(),
    }
}

#[test]
fn the_second_read_needs_no_request_or_two_without_leases() {
    needs!();
    let leased_mount = Mounted::new(Cluster::start(1, 1), &[]);
    let plain_mount = leased_mount.mount_again(&["--no-leases"]);
    leased_mount.run("head -c 3M /dev/urandom >f");

    // Without leases, a read checks the directory's permissions and looks up the name.
    for (mount, requests) in [(&leased_mount, 0), (&plain_mount, 2)] {
        let read = || assert_eq!(fs::read(mount.path("f")).unwrap().len(), 3 * MIB);
        wait_until("a read is cached", || cost(mount, read).requests == requests);
    }
}

/// The cache has space for all leases, but only for about thirty inodes.
#[test]
fn a_warm_tree_needs_no_request_even_if_its_inodes_are_evicted() {
    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &["--inode-cache", "64KiB"]);
    mount.run("mkdir a b; head -c 3M /dev/urandom >a/large; seq 50 | split -l 1 - b/");

    let read_all = || mount.run("ls -lR; cat a/* b/* >/dev/null; test ! -e a/absent");
    wait_until("the tree is cached", || cost(&mount, read_all).requests == 0);
}

#[test]
fn an_sqlite_transaction_in_wal_mode_costs_one_log_entry() {
    const TRANSACTIONS: u64 = 200;
    /// Creating and removing the files, and the locks before they are cached.
    const FIXED_ENTRIES: u64 = 100;

    needs!("sqlite3");
    let script = format!(
        "(echo 'pragma journal_mode=wal; create table t(n);'
          seq -f 'insert into t values (%g);' {TRANSACTIONS}) | sqlite3 -bail db"
    );
    meet_budgets(&[], |mount| {
        let work = cost(mount, || mount.run(&script));
        work.check("entries", work.entries, TRANSACTIONS + FIXED_ENTRIES)
    });
}

#[test]
fn small_files_are_created_read_listed_and_removed_with_few_requests() {
    needs!();
    for options in [&[][..], &["--no-leases"]] {
        meet_budgets(options, |mount| check_costs_of_small_files(mount, options));
    }
}

#[allow(clippy::disallowed_methods, reason = "this test runs outside of nodes")]
fn check_costs_of_small_files(first: &Mounted, options: &[&str]) -> Result<(), String> {
    const WRITERS: u64 = 8;
    const FILES: u64 = 20 * WRITERS;
    let second = first.mount_again(options);
    // Without leases, each lookup or change also asks for the directory's permissions.
    let has_leases = !options.contains(&"--no-leases");
    let checks = if has_leases { 0 } else { FILES };

    // A file costs one log entry for its name and one for its data, unless both are deferred.
    let create =
        "for writer in {1..8}; do head -c 80K /dev/urandom | split -b 4K - $writer & done; wait";
    let creation = cost(first, || first.run(create));
    creation.check("entries to create", creation.entries, 2 * FILES)?;

    // Whenever the cache expires, each writer may refresh the directory and its file. `split`
    // truncates each new file, so the mount must also check that it is still empty.
    let refreshes = FILES + 2 * WRITERS * (1 + creation.expiries(CACHE_TIME));
    creation.check("refreshes to create", creation.refreshes, refreshes + 2 * checks)?;

    let names: Vec<_> =
        fs::read_dir(&first.root).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names.len() as u64, FILES);
    let reading = cost(&second, || {
        for name in &names {
            fs::read(second.root.join(name)).unwrap();
        }
    });
    reading.check("requests to read", reading.requests, 2 * FILES + checks)?;

    // `ls -l` looks up each name twice. Without a lease, each lookup needs a request.
    let listing = cost(&second, || second.run("ls -l"));
    let lookups = 2 * FILES * if has_leases { listing.expiries(CACHE_TIME) } else { 1 };
    let refreshes = if has_leases { 0 } else { 2 * (1 + listing.expiries(CACHE_TIME)) };
    listing.check("requests to list", listing.requests, 4 + lookups + refreshes + 2 * checks)?;

    let removal = cost(&second, || {
        for name in &names {
            fs::remove_file(second.root.join(name)).unwrap();
            // Changes are stamped in milliseconds. After two with the same stamp, the mount has to
            // ask for the directory's time.
            std::thread::sleep(Duration::from_millis(2));
        }
    });
    let lookups = if has_leases { 0 } else { FILES };
    removal.check("requests to remove", removal.requests, FILES + lookups + 2 * checks)?;
    removal.check("entries to remove", removal.entries, FILES)
}

#[test]
fn tar_needs_about_two_entries_per_file_and_far_fewer_with_write_back() {
    const FILES: u64 = 120;
    /// A file that is not deferred costs a creation, a commit and three changes of attributes.
    const CHANGES_PER_FILE: u64 = 5;
    needs!("tar");

    for options in [&[][..], &["--write-back"]] {
        meet_budgets(options, |mount| {
            mount.run(&format!(
                "cd; mkdir tree; seq {FILES} | split -l 1 - tree/; tar cf t.tar tree"
            ));
            let cost = cost(mount, || mount.run("tar xf $LOCAL/t.tar; sync ."));
            mount.run_with(&mount.mount_again(&[]), "tar df $LOCAL/t.tar -C $OTHER");

            // Changes are deferred only in a burst, which has to begin again after each rest.
            let bursts = 1 + cost.expiries(BURST_REST);
            let direct_entries = 2 * u64::from(BURST_CHANGES) * bursts;
            let deferred_entries = if options.is_empty() {
                // One entry takes the name, and one stores the data with the attributes.
                2 * FILES + CHANGES_PER_FILE * cost.expiries(CREATION_DELAY)
            } else {
                1 + cost.expiries(WRITE_BACK_DELAY)
            };
            cost.check("entries", cost.entries, direct_entries + deferred_entries)
        });
    }
}

#[test]
fn direct_reads_need_no_request_even_in_a_busy_directory() {
    needs!("python3");

    meet_budgets(&[], |mount| {
        // The listings take leases, and the changes recall them until the directory gets none.
        let changes = "echo data >f; for name in a b c; do ls >/dev/null; : >$OTHER/$name; done";
        mount.run_with(&mount.mount_again(&[]), changes);

        let read = r#"python3 -c "import mmap, os; file = os.open('f', os.O_DIRECT)
for _ in range(200): assert os.preadv(file, [mmap.mmap(-1, 4096)], 0) == 5""#;
        let cost = cost(mount, || mount.run(read));
        cost.check("requests", cost.requests, 20)
    });
}

/// The mount's peak memory stays below 256 MiB with 10,000 open files.
///
/// Most of them are unnamed temporary files, which need no requests to the cluster.
#[test]
fn memory_is_bounded_with_10000_open_files() {
    needs!("python3");
    let mount = Mounted::shared();
    mount.run(&format!(
        r#"ulimit -n 10100 || exit 0; head -c 1M /dev/urandom | split -b 16K
        python3 "$TESTS/extended/mount/costs/open_many_files.py"
        read -r _ peak _ < <(grep VmHWM /proc/{}/status); is 1 expr $peak '<' 262144"#,
        mount.process.id()
    ));
}

/// Evicting cached inodes does not break working directories, mount points or later lookups.
///
/// The 64 KiB cache holds about thirty directories, and each `walk` lists fifty.
///
/// In the script, `is TEXT COMMAND` checks the output, and `$OTHER` is a second mount.
#[test]
fn nothing_in_use_is_dropped_when_more_directories_are_listed_than_fit_in_memory() {
    needs!();
    let first = Mounted::new(Cluster::shared(), &["--inode-cache", "64KiB"]);
    first.run_with(
        &first.mount_again(&[]),
        r#"mkdir -p a/work a/point; echo old >a/f; is old cat a/f
        mkdir $OTHER/many{,/{1..50}}
        if mount -t tmpfs none a/point; then trap 'umount $ROOT/a/point' EXIT; fi; device=$(stat -c %d a/point)
        cd a/work; walk() { is 50 eval 'ls $ROOT/many | wc -l'; }

        walk; is $ROOT/a/work env pwd -P; is $device stat -c %d ../point
        walk; echo new | dd of=$OTHER/a/f conv=notrunc status=none; is new cat ../f
        walk; touch created; is created ls $OTHER/a/work; mkdir gone
        walk; rmdir gone; mv ../f ../g; is new cat $OTHER/a/g"#,
    );
}

#[test]
fn scattered_reads_fetch_a_leaf_and_then_its_block_and_do_not_ask_the_leader() {
    use std::os::unix::fs::FileExt;

    needs!();
    meet_budgets(&[], |mount| {
        mount.run("head -c 4M /dev/urandom >f");
        let content = mount.stored("f");
        let file = fs::File::open(mount.path("f")).unwrap();

        // Read three distant pages in each of 60 blocks.
        let cost = cost(mount, || {
            for page in [12, 7, 2] {
                for offset in (1..=60).rev().map(|block| (16 * block + page) * 4096) {
                    let mut bytes = [0; 4096];
                    file.read_exact_at(&mut bytes, offset as u64).unwrap();
                    assert!(bytes == content[offset..][..4096]);
                }
            }
        });
        cost.check("requests", cost.requests, 121)
    });
}
