//! Tests `dfs-cli mirror`, and the service that keeps mirrors up to date.

use dfs_tests::cluster::{Cluster, bytes, two_clusters, wait_until};
use dfs_tests::mirror::{allow, run, status, wait_for_file};
use std::fs;
use std::io::Write;
use std::process::Stdio;

/// Checks that `mirror prepare` adds and withdraws the source's users and grants, once confirmed.
fn prepare_follows_the_source(source: &Cluster, target: &Cluster) {
    let wait_for_plan = |line: &str| {
        wait_until(line, || run(target, "mirror prepare projects --dry-run").stdout.contains(line));
    };
    for line in [
        "users add ann --uid 2001 --home projects/ann --no-file",
        "users add outsider --no-file",
        "groups add lab ann",
        "grant / --group lab --allow list",
        "quota projects/ann --files 50",
    ] {
        run(source, line).succeeds();
    }

    wait_for_plan("quota of 50 files on projects/ann");
    run(target, "mirror prepare projects").fails(2, "--yes");
    assert_eq!(status(target)["setup_differences"], 6);

    let plan = run(target, "mirror prepare projects --yes").succeeds().stdout;
    assert!(plan.contains("list to group lab on projects") && !plan.contains("outsider"), "{plan}");
    assert!(plan.contains("not copied: client files; access key secrets"), "{plan}");
    assert_eq!(status(target)["setup_differences"], 0);

    // The target warns about revoked access until it is withdrawn there too.
    let warns = || target.json(&["status"])["problems"].to_string().contains("mirror_keeps_access");
    assert!(!warns());
    run(source, "users remove ann --yes").succeeds();
    wait_for_plan("disable    user ann");
    wait_until("the target warns", warns);
    let plan = run(target, "mirror prepare projects --yes").succeeds().stdout;
    assert!(plan.contains("withdraw   grant of list,read,write,manage to user ann"), "{plan}");
    wait_until("the warning ends", || !warns());
    assert_eq!(status(target)["setup_differences"], 0);

    // An invitation reserves an administrator's name, so that the source cannot disable it.
    run(target, "invite admin carol").succeeds();
    run(source, "users add carol --no-home --no-file").succeeds();
    run(source, "groups add lab carol").succeeds();
    wait_for_plan("refused    user carol");
    run(source, "users remove carol --yes").succeeds();
}

/// Switches the sites during an upload and without `prepare`. `promote` must mention both.
fn switch_carelessly(source: &Cluster, target: &Cluster) {
    run(source, "users add dave --uid 2004 --home projects/dave --no-file").succeeds();
    let mut command = source.command(&["put", "-", "projects/unfinished"]);
    let mut upload = command.stdin(Stdio::piped()).spawn().unwrap();
    upload.stdin.as_mut().unwrap().write_all(&bytes(9 << 20, 1)).unwrap();
    wait_until("the upload is open", || {
        run(source, "ls --all projects").stdout.contains("unfinished")
    });

    let demotion = run(source, "mirror demote projects --yes").succeeds().stderr;
    assert!(demotion.contains("projects/unfinished"), "{demotion}");
    upload.kill().and_then(|()| upload.wait()).unwrap();

    let promotion = run(target, "mirror promote projects").succeeds().stderr;
    assert!(promotion.contains("programs were still writing"), "{promotion}");
    assert!(promotion.contains("the sites differ"), "{promotion}");
}

/// Gives a stopped mirror a certificate for its source that expires soon. Returns that file's path.
fn shorten_source_certificate(source: &Cluster, target: &Cluster) -> String {
    let directory = source.path().join("certs").display().to_string();
    run(source, &format!("certs issue --role client --name site-b --days 9 --dir {directory}"))
        .succeeds();
    let client_file = fs::read_to_string(source.path().join("client.toml"))
        .unwrap()
        .replace("certs/client.", "certs/client-site-b.")
        .replace("certs/", &format!("{directory}/"));

    let machine = fs::read_dir(target.path().join("hosts")).unwrap().next().unwrap().unwrap();
    for entry in fs::read_dir(machine.path()).unwrap().flatten() {
        if entry.file_name().to_string_lossy().ends_with(".source.toml") {
            fs::write(entry.path(), &client_file).unwrap();
        }
    }
    format!("{directory}/client-site-b.pem")
}

#[test]
fn two_commands_set_up_a_mirror_and_the_sites_switch_there_and_back() {
    let [first, second] = two_clusters();
    first.put("projects/a", &bytes(1000, 1));
    let invitation = allow(&first, "site-b");
    run(&first, &format!("mirror add copy --from {invitation}")).fails(2, "would be the target");

    // A target that already has files needs `--keep`, which saves them in a snapshot.
    second.put("projects/own", b"own");
    let add = format!("mirror add projects --from {invitation} --every 1s");
    run(&second, &add).fails(6, "--keep NAME");
    assert!(!run(&second, "users list").succeeds().stdout.contains("mirror-"));
    assert!(
        run(&second, &format!("{add} --keep own")).succeeds().stderr.contains("not copied: users")
    );
    wait_for_file(&second, "a");

    assert_eq!(second.get("projects/.snapshots/own/own"), b"own");
    assert_eq!(second.json(&["stat", "projects/.snapshots/own"])["entries"], 1);
    // The target gets a default snapshot schedule.
    let roots = second.json(&["snapshot", "list"]);
    assert_eq!((&roots["hourly"], &roots["daily"]), (&24.into(), &7.into()));

    run(&second, "rm projects/a").fails(6, "read-only");
    run(&second, "mirror verify projects --all").succeeds();
    run(&second, &format!("mirror add twin --from {invitation}"))
        .fails(6, "projects is already a mirror of that source");
    run(&second, "stat twin").fails(3, "no such");

    prepare_follows_the_source(&first, &second);

    // An idle runner renews its key, and the mirror catches up after the target was offline.
    run(&second, "mirror pause projects").succeeds();
    second.launcher(&["down"]).succeeds();
    let certificate_path = shorten_source_certificate(&first, &second);
    let old_certificate = fs::read(&certificate_path).unwrap();
    first.put("projects/b", &bytes(1000, 2));
    second.launcher(&["up", "-d"]).succeeds();
    wait_until("the key is renewed", || fs::read(&certificate_path).unwrap() != old_certificate);
    run(&second, "mirror resume projects").succeeds();
    wait_for_file(&second, "b");
    assert!(
        run(&second, "status").stdout.contains("projects: target")
            && status(&first)["users"][0] == "site-b"
    );

    // Switch over to the second site. The promotion succeeds only after the source is demoted.
    run(&second, "mirror promote projects").fails(6, "not demoted");
    run(&second, "mirror pause projects").succeeds();
    first.put("projects/c", &bytes(1000, 3));
    run(&first, "mirror demote projects").succeeds();
    run(&second, "mirror resync projects").fails(6, "paused");
    run(&second, "mirror resume projects").succeeds();
    assert!(
        run(&second, "mirror promote projects")
            .succeeds()
            .stderr
            .contains("no synced data is missing")
    );

    // Mirror in the other direction.
    second.put("projects/d", &second.get("projects/c"));
    run(&first, &format!("mirror add projects --from {} --every 1s", allow(&second, "site-a")))
        .succeeds();
    wait_for_file(&first, "d");
    assert!(!run(&first, "grants projects").succeeds().stdout.contains("site-b"));

    // Force a switch back, so that the sites diverge.
    run(&first, "mirror promote projects --force").succeeds();
    second.put("projects/only-second", b"2");
    let refusal = run(&second, &format!("mirror add projects --from {}", allow(&first, "site-b")))
        .fails(6, "changed since");
    assert!(refusal.stdout.contains("+\tonly-second"), "{}", refusal.stdout);

    let invitation = allow(&first, "site-b");
    run(&second, &format!("mirror add projects --from {invitation} --keep diverged")).succeeds();
    switch_carelessly(&first, &second);
    run(&first, &format!("mirror add projects --from {}", allow(&second, "site-a"))).succeeds();

    // Removing the mirror also deletes its client files from each site's machine.
    for cluster in [&first, &second] {
        run(cluster, "mirror remove projects --yes").succeeds();
        run(cluster, "mirror status projects").fails(3, "not part of a mirror");

        let machine =
            fs::read_dir(cluster.path().join("hosts")).unwrap().next().unwrap().unwrap().path();
        let is_key =
            |name: String| name.ends_with(".source.toml") || name.ends_with(".target.toml");
        wait_until("the keys are deleted", || {
            !fs::read_dir(&machine)
                .unwrap()
                .any(|entry| is_key(entry.unwrap().file_name().into_string().unwrap()))
        });
    }
}

#[test]
fn the_key_of_the_other_site_can_only_read_its_directory() {
    let cluster = Cluster::start(1, 1);
    for name in ["projects/a", "public/b"] {
        cluster.put(name, b"1");
    }
    run(&cluster, "grant / --group everyone --allow all").succeeds();
    dfs_tests::cluster::add_user(&cluster, "alice");

    // An existing user or a reserved name cannot become a mirror's user.
    for user in ["alice", "local", "mirror-2-1"] {
        run(&cluster, &format!("mirror allow projects {user}")).fails(6, "ordinary user");
    }

    let client_file = cluster.path().join("site.toml").display().to_string();
    run(&cluster, &format!("join {} --client-file {client_file}", allow(&cluster, "site-b")))
        .succeeds();
    let as_site = |line: &str| run(&cluster, &format!("{line} --cluster {client_file}"));
    assert_eq!(as_site("cat projects/a").succeeds().stdout, "1");
    for line in [
        "rm projects/a",
        "mkdir projects/d",
        "mv projects/a projects/b",
        "cat public/b",
        "rm public/b",
        "mirror demote projects",
    ] {
        assert_ne!(as_site(line).code, 0, "{line}");
    }
    assert_eq!(cluster.names(""), ["home/alice/", "projects/a", "public/b"]);
}
