//! The visibility of usage and quotas to users.

use super::*;
use crate::tests::quota::{assert_over_quota, bytes};
use dfs_core::types::name::NameBytes;

#[test]
fn usage_and_quotas_are_shown_only_to_those_who_may_list() {
    let (mut machine, _) = with_homes();
    machine.set_quota("home/alice", bytes(100));
    let directory = machine.inode("home/alice");

    let show_usage = |user| {
        machine.query_as(user, |access| {
            crate::show_usage(access, &ShowUsage { target: by_name("home/alice") })
        })
    };
    assert_eq!(show_usage("alice").unwrap().quotas[0].directory, NameBytes::from("home/alice"));
    assert_eq!(show_usage("mallory"), denied("mallory", Right::List, "home/alice"));

    let list_usage = |user, directory| {
        machine.query_as(user, |access| {
            crate::list_usage(access, &ListUsage { directory, after: None })
        })
    };
    assert_eq!(list_usage("mallory", directory), Err(Refusal::NotFound));
    assert!(matches!(
        list_usage("mallory", machine.inode("home")),
        Err(Refusal::AccessDenied { .. })
    ));

    // Returns how many quotas the user can list, and whether she sees the directory's write limits.
    let visible_quotas = |user| {
        let answers = machine.query_as(user, |access| {
            Ok((
                crate::list_quotas(access, &ListQuotas { after: None })?,
                crate::write_limits(access, directory)?,
            ))
        });
        answers.map(|(page, limits)| (page.quotas.len(), limits.is_some()))
    };
    assert_eq!(
        [visible_quotas("alice"), visible_quotas("mallory")],
        [Ok((1, true)), Ok((0, false))]
    );
    assert_eq!(
        machine.query_as("alice", |access| crate::check_usage(access, &CheckUsage { from: None })),
        Err(Refusal::NotPermitted)
    );
}

#[test]
fn a_full_quota_does_not_name_a_directory_that_the_writer_may_not_list() {
    let (mut machine, _) = with_homes();
    machine.share("inbox", "mallory", "write");
    machine.set_quota("inbox/secret", bytes(1));
    machine.set_quota("home", bytes(1000));

    let directory = machine.inode("inbox/secret");
    let target = "home/mallory/large";
    let hidden_name = NameBytes::from(&FileName::of_nameless(directory));
    let upload_request = |target, size| CreateBlob {
        target,
        size_hint: Some(size),
        ..replace_request(99, "unused")
    };
    // Returns the directory that mallory's over-quota refusal names. Also checks that the
    // small-file path and the normal upload path refuse in the same way.
    let directory_in_refusal = |machine: &mut Machine, request: CreateBlob| {
        let target = request.target.clone();
        let size = request.size_hint.unwrap() as u32;
        let small = PrepareBlob {
            target,
            chunk_size: request.chunk_size,
            replication: None,
            size,
            spares: 0,
            slow_primaries: Vec::new(),
        };
        let early_excess = assert_over_quota(
            machine.query_as("mallory", |access| crate::preparation_state(access, &small)),
        );
        assert_eq!(
            assert_over_quota(
                machine.as_user("mallory", |machine| machine.create(request, &[1, 2, 3]))
            ),
            early_excess
        );
        early_excess.directory
    };

    assert_eq!(
        directory_in_refusal(&mut machine, upload_request(UploadTarget::Nameless(directory), 2)),
        hidden_name
    );

    // The refusal may name `home`, because that directory leads to mallory's own grant.
    assert_eq!(
        directory_in_refusal(
            &mut machine,
            upload_request(UploadTarget::Create(path(target)), 2000)
        ),
        NameBytes::from("home")
    );
}

#[test]
fn the_search_for_outer_links_finds_each_file_and_skips_directories_without_links() {
    let mut machine = Machine::with_nodes(3);
    for number in 0..5000 {
        machine.store(&format!("d/many/{number}/plain"), 0).unwrap();
    }
    for [first, second] in [["d/many/a", "d/b"], ["d/many/c", "c"], ["z", "d/z"]] {
        let file = machine.store(first, 7).unwrap().inode;
        machine.link(file, second).unwrap();
        machine.link(file, &format!("{second}2")).unwrap();
    }
    machine.grant("d", user("alice"), "manage").unwrap();

    let list = |user, after| {
        let request = ListOuterLinks { directory: by_name("d"), after };
        machine.query_as(user, |access| crate::list_outer_links(access, &request))
    };
    assert!(list("mallory", None).is_err());

    // Two pages suffice only if the search leaves out the plain files.
    let first = list("alice", None).unwrap();
    let second = list("alice", first.next).unwrap();
    let links = second.links.iter().map(|link| format!("{} {}", link.name, link.is_counted));
    assert_eq!(Vec::from_iter(links), ["d/many/c true", "d/z false"]);
    assert_eq!((first.links, second.next), (Vec::new(), None));
}
