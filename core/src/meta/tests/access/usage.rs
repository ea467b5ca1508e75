//! What users see of usage and quotas.

use super::super::quota::{bytes, excess};
use super::*;
use crate::name::NameBytes;

#[test]
fn usage_and_quotas_are_shown_only_to_those_who_may_list() {
    let (mut machine, _) = with_homes();
    machine.set_quota("home/alice", bytes(100));
    let directory = machine.inode("home/alice");
    let shown = |user| machine.ask(user, |it| it.show_usage(&ShowUsage { target: by_name("home/alice") }));
    assert_eq!(shown("alice").unwrap().quotas[0].directory, NameBytes::from("home/alice"));
    assert_eq!(shown("mallory"), denied("mallory", Right::List, "home/alice"));
    let listed = |user, directory| machine.ask(user, |it| it.list_usage(&ListUsage { directory, after: None }));
    assert_eq!(listed("mallory", directory), Err(Refusal::NotFound));
    assert!(matches!(listed("mallory", machine.inode("home")), Err(Refusal::AccessDenied { .. })));
    let seen = |user| {
        let both =
            machine.ask(user, |it| Ok((it.list_quotas(&ListQuotas { after: None })?, it.write_limits(directory)?)));
        both.map(|(page, limits)| (page.quotas.len(), limits.is_some()))
    };
    assert_eq!([seen("alice"), seen("mallory")], [Ok((1, true)), Ok((0, false))]);
    assert_eq!(machine.ask("alice", |it| it.check_usage(&CheckUsage { from: None })), Err(Refusal::NotPermitted));
}

#[test]
fn a_full_quota_does_not_name_a_directory_that_the_writer_may_not_list() {
    let (mut machine, _) = with_homes();
    machine.share("inbox", "mallory", "write");
    machine.set_quota("inbox/secret", bytes(1));
    machine.set_quota("home", bytes(1000));
    let (directory, target) = (machine.inode("inbox/secret"), "home/mallory/large");
    let hidden = NameBytes::from(&FileName::of_nameless(directory));
    let opened = |target, size| CreateBlob { target, size_hint: Some(size), ..replace_request(99, "unused") };
    let refused = |machine: &mut Machine, request: CreateBlob| {
        let (target, size) = (request.target.clone(), request.size_hint.unwrap() as u32);
        let small = PrepareBlob { target, chunk_size: request.chunk_size, replication: None, size };
        let early = excess(machine.ask("mallory", |it| it.preparation_state(&small)));
        assert_eq!(excess(machine.by("mallory", |machine| machine.create(request, &[1, 2, 3]))), early);
        early.directory
    };
    assert_eq!(refused(&mut machine, opened(UploadTarget::Nameless(directory), 2)), hidden);
    // This one is on the way to her grant.
    assert_eq!(refused(&mut machine, opened(UploadTarget::Create(path(target)), 2000)), NameBytes::from("home"));
}
