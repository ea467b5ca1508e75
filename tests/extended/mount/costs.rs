//! Guarantee 104: what work in a mount costs in requests, log entries and memory.

use dfs_tests::cluster::{Cluster, wait_until};
use dfs_tests::metrics::{metrics, value};
use dfs_tests::mount::{MIB, Mounted};
use dfs_tests::needs;
use std::fs;
use std::time::Instant;

/// The load that some work caused on a cluster with one metadata node and one storage node.
#[derive(Debug)]
struct Cost {
    /// All requests except the renewals of leases.
    requests: u64,
    /// The requests for the attributes of a known inode.
    refreshes: u64,
    /// The new entries in the Raft log.
    entries: u64,
    /// The duration, rounded up. Cached attributes and listings expire once per second.
    seconds: u64,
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
        Counters {
            requests: count("\"namespace") + count("\"chunks")
                - count("\"renew_leases")
                - count("\"report_writes"),
            refreshes: count("\"find_entry"),
            entries: value(&pages, "dfs_raft_last_index") as u64,
        }
    };

    let start = Instant::now();
    let before = read_counters();
    work();
    let after = read_counters();

    Cost {
        requests: after.requests - before.requests,
        refreshes: after.refreshes - before.refreshes,
        entries: after.entries - before.entries,
        seconds: start.elapsed().as_secs() + 1,
    }
}

#[test]
fn the_second_read_needs_no_request_or_one_without_leases() {
    needs!();
    let leased_mount = Mounted::new(Cluster::start(1, 1), &[]);
    let plain_mount = leased_mount.mount_again(&["--no-leases"]);
    leased_mount.run("head -c 3M /dev/urandom >f");

    // Retry, because once per second a read without leases also revalidates the directory.
    for (mount, requests) in [(&leased_mount, 0), (&plain_mount, 1)] {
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
fn small_files_are_created_read_listed_and_removed_with_few_requests() {
    needs!();
    check_costs_of_small_files(&[]);
    check_costs_of_small_files(&["--no-leases"]);
}

fn check_costs_of_small_files(options: &[&str]) {
    const FILES: u64 = 160;
    let first = Mounted::new(Cluster::start(1, 1), options);
    let second = first.mount_again(options);

    // Eight writers create 20 files each. Each file may cost one Raft log entry, plus some slack.
    let create =
        "for writer in {1..8}; do head -c 80K /dev/urandom | split -b 4K - $writer & done; wait";
    let create_cost = cost(&first, || first.run(create));
    assert!(create_cost.entries <= FILES + 8 + 2 * create_cost.seconds, "{create_cost:?}");
    assert!(
        create_cost.refreshes <= 8 * (1 + create_cost.seconds),
        "the directory stays cached: {create_cost:?}"
    );

    let names: Vec<_> =
        fs::read_dir(&first.root).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(names.len() as u64, FILES);
    let read_cost = cost(&second, || {
        for name in &names {
            fs::read(second.root.join(name)).unwrap();
        }
    });
    // On a busy machine, caches that expire cost about two requests per second.
    assert!(read_cost.requests <= 2 * FILES + 4 * read_cost.seconds, "{read_cost:?}");

    wait_until("`ls -l` needs no request for each file", || {
        cost(&second, || second.run("ls -l")).requests < 10
    });

    let remove_cost = cost(&second, || {
        for name in &names {
            fs::remove_file(second.root.join(name)).unwrap();
        }
    });
    // Allow extra requests, because the mount looks up the first 32 names one by one.
    assert!(remove_cost.requests <= FILES + 36 + 4 * remove_cost.seconds, "{remove_cost:?}");
    // The return of the delegation takes an entry of its own.
    assert!(remove_cost.entries <= FILES + 1 + 2 * remove_cost.seconds, "{remove_cost:?}");
}

#[test]
fn tar_needs_about_one_entry_per_file_and_far_fewer_with_write_back() {
    const FILES: u64 = 120;
    needs!("tar");

    // A mount needs 16 changes to begin a burst. A busy machine also sends batches by their age.
    for (options, budget) in [(&[][..], FILES + 25), (&["--write-back"][..], FILES / 3)] {
        let mount = Mounted::new(Cluster::start(1, 1), options);
        mount.run(&format!("cd; mkdir tree; seq {FILES} | split -l 1 - tree/; tar cf t.tar tree"));

        let cost = cost(&mount, || mount.run("tar xf $LOCAL/t.tar; sync ."));
        assert!(cost.entries <= budget + 20 * cost.seconds, "{options:?}: {cost:?}");
        mount.run_with(&mount.mount_again(&[]), "tar df $LOCAL/t.tar -C $OTHER");
    }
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
fn scattered_reads_fetch_each_block_once_and_do_not_ask_the_leader() {
    use std::os::unix::fs::FileExt;

    needs!();
    let mount = Mounted::new(Cluster::start(1, 1), &[]);
    mount.run("head -c 4M /dev/urandom >f");
    let content = mount.stored("f");
    let file = fs::File::open(mount.path("f")).unwrap();

    // Read three distant pages in each of 60 blocks.
    let cost = cost(&mount, || {
        for page in [12, 7, 2] {
            for offset in (1..=60).rev().map(|block| (16 * block + page) * 4096) {
                let mut bytes = [0; 4096];
                file.read_exact_at(&mut bytes, offset as u64).unwrap();
                assert!(bytes == content[offset..][..4096]);
            }
        }
    });
    assert!(cost.requests <= 65 + 4 * cost.seconds, "{cost:?}");
}
