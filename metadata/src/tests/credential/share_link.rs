//! Tests share links: which file they serve, what they allow, and when they end.

use super::*;
use crate::tests::access::{user, with_homes};
use crate::tests::recovery::recovered;
use dfs_core::wire::Request;
use std::time::Duration;

const PAY: &str = "home/alice/pay";
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

fn request(text: &str, kind: ShareKind) -> CreateShareLink {
    CreateShareLink { path: path(text), kind, lifetime: DAY, password: None }
}

fn session(id: ShareId) -> Caller {
    Caller::Console { name: id.session_name("alice"), is_admin: false, key: key(60) }
}

fn link_by(
    machine: &mut Machine,
    user: &'static str,
    request: CreateShareLink,
) -> Result<ShareId, Refusal> {
    let id = ShareId(machine.log.len() as u64);
    let command = AddShareLink::seal(&machine.state, request, id).unwrap();
    machine.as_user(user, |machine| machine.once(command))
}

fn share_link(machine: &mut Machine, text: &str) -> ShareId {
    link_by(machine, "alice", request(text, ShareKind::Read)).unwrap()
}

fn visit<T>(
    machine: &Machine,
    id: ShareId,
    ask: impl FnOnce(&Access<'_>) -> Result<T, MetadataError>,
) -> Result<T, Refusal> {
    query(Access::of(&machine.state, &session(id)).and_then(|access| ask(&access)))
}

/// Returns the path that a link serves, after checking that its session can read it.
fn served(machine: &Machine, id: ShareId) -> Result<String, Refusal> {
    let now = timestamp(machine.now).wall;
    let name = visit(machine, id, |access| show_share_link(access, None, now))?.name.unwrap();
    assert!(link_rights(machine, id, &name.clone().into()).has(Right::Read));
    Ok(name.to_string())
}

fn link_rights(machine: &Machine, id: ShareId, target: &FileTarget) -> Rights {
    visit(machine, id, |access| crate::find_entry(access, target))
        .map_or_default(|found| found.rights)
}

fn move_over(machine: &mut Machine, from: &str, to: &str) {
    machine.once(MoveName { replaces: true, ..move_of(from, to) }).unwrap();
}

fn ended<T>(refusal: ShareRefusal) -> Result<T, Refusal> {
    Err(refusal.into())
}

#[test]
fn a_link_follows_its_file_through_renames_overwrites_and_saves() {
    let (mut machine, _) = with_homes();
    let id = share_link(&mut machine, PAY);

    machine.send(new_file(PAY, Expect::Any, 1)).unwrap();
    machine.upload("home/alice/new", 1);
    move_over(&mut machine, "home/alice/new", PAY);
    assert_eq!(served(&machine, id).unwrap(), PAY);

    for backup in ["pay~", "~WRL0001.tmp", "5F3A91C0", "pay.sb-1f/.~WRL1"] {
        let backup = format!("home/alice/{backup}");
        move_over(&mut machine, PAY, &backup);
        machine.upload(PAY, 1);
        assert_eq!(served(&machine, id).unwrap(), PAY, "{backup}");
        machine.remove(&backup);
    }

    machine.upload("home/alice/pay.tmp", 1);
    let exchange = |other| ExchangeNames { paths: [path(other), path(PAY)], expected: None };
    machine.once(exchange("home/alice/pay.tmp")).unwrap();
    assert_eq!(served(&machine, id).unwrap(), PAY);

    // After an ordinary rename or exchange, the old name is another file's.
    machine.upload("home/alice/a/other", 1);
    machine.once(exchange("home/alice/a/other")).unwrap();
    move_over(&mut machine, "home/alice/a/other", "home/alice/a/renamed");
    machine.upload("home/alice/a/other", 1);
    move_over(&mut machine, "home/alice/a", "home/alice/b");
    assert_eq!(served(&machine, id).unwrap(), "home/alice/b/renamed");
}

#[test]
fn a_file_that_comes_long_after_a_backup_does_not_get_its_link() {
    let (mut machine, _) = with_homes();
    let id = share_link(&mut machine, PAY);

    move_over(&mut machine, PAY, "home/alice/pay.bak");
    machine.wait(60_000);
    machine.upload(PAY, 1);
    assert_eq!(served(&machine, id).unwrap(), "home/alice/pay.bak");
}

#[test]
fn a_link_stays_with_a_file_that_a_person_has_archived() {
    for archived in ["old/pay.bak", "old/5F3A91C0", "20270110", "10012027"] {
        let (mut machine, _) = with_homes();
        let id = share_link(&mut machine, PAY);

        let archived = format!("home/alice/{archived}");
        move_over(&mut machine, PAY, &archived);
        machine.upload(PAY, 1);
        assert_eq!(served(&machine, id).unwrap(), archived);
    }
}

#[test]
fn a_deletion_ends_a_link_for_good() {
    let (mut machine, file) = with_homes();
    let id = share_link(&mut machine, PAY);
    machine.link(file.inode, "home/alice/second-name").unwrap();

    machine.remove(PAY);
    assert_eq!(served(&machine, id), ended(ShareRefusal::Deleted));
    machine.link(file.inode, PAY).unwrap();
    assert_eq!(served(&machine, id), ended(ShareRefusal::Deleted));
}

#[test]
fn a_link_gives_nothing_beside_its_place_and_no_history() {
    let (mut machine, pay) = with_homes();
    let old = machine.upload("home/alice/pub/old", 1);
    let (of_file, of_folder) =
        (share_link(&mut machine, PAY), share_link(&mut machine, "home/alice/pub"));
    machine.remove("home/alice/pub/old");
    let inner = machine.upload("home/alice/pub/a/inner", 1);

    let rights = |id, target: FileTarget| link_rights(&machine, id, &target).to_string();
    assert_eq!(rights(of_file, FileTarget::Inode(pay.inode)), "read-current");
    assert_eq!(rights(of_folder, FileTarget::Inode(inner.inode)), "list-current,read-current");
    for target in [by_name("home/alice"), by_name(PAY), FileTarget::Inode(pay.inode)] {
        assert_eq!(rights(of_folder, target), "none");
    }
    for target in [by_name("home/alice/pub/a/inner"), FileTarget::Inode(inner.inode)] {
        assert_eq!(rights(of_file, target), "none");
    }

    // A download that has begun can finish, but only through the link that covered the file.
    assert_eq!(rights(of_folder, FileTarget::Revision(old.revision())), "none");
    assert_eq!(rights(of_folder, FileTarget::Inode(old.inode)), "read-current");
    assert_eq!(rights(of_file, FileTarget::Inode(old.inode)), "none");

    let now = timestamp(machine.now).wall;
    let may_send = |method| check_link_request(&machine.state, of_file, method, now).is_ok();
    assert!(may_send(StatFile::METHOD));
    assert!(!may_send(Once::<CreateAccessKey>::METHOD) && !may_send(ListShareLinks::METHOD));
}

#[test]
fn a_link_works_only_while_its_maker_could_make_it() {
    type Ending = fn(&mut Machine);
    let endings: [(Ending, ShareRefusal); 5] = [
        (
            |machine| drop(machine.revoke("home/alice", user("alice"))),
            ShareRefusal::MakerLacksRights,
        ),
        (|machine| move_over(machine, PAY, "home/mallory/pay"), ShareRefusal::MakerLacksRights),
        (
            |machine| {
                let is_disabled = Some(true);
                let change = ChangeUser { name: "alice".into(), is_disabled, ..Default::default() };
                machine.once(change).unwrap();
            },
            ShareRefusal::MakerLacksRights,
        ),
        (
            |machine| machine.once(RemoveUser { name: "alice".into() }).unwrap(),
            ShareRefusal::MakerLacksRights,
        ),
        (|machine| *machine = recovered(machine.clone(), machine), ShareRefusal::Recovered),
    ];
    for (end, refusal) in endings {
        let (mut machine, _) = with_homes();
        let id = share_link(&mut machine, PAY);
        end(&mut machine);
        assert_eq!(served(&machine, id), ended(refusal));
    }
}

#[test]
fn only_its_maker_and_managers_make_see_and_revoke_a_link() {
    let (mut machine, _) = with_homes();
    machine.grant("home/alice", user("mallory"), "list,read,write").unwrap();
    let refusal = link_by(&mut machine, "mallory", request(PAY, ShareKind::Read));
    assert!(matches!(refusal, Err(Refusal::AccessDenied { right: Right::Manage, .. })));

    let id = share_link(&mut machine, PAY);
    let tokens = |machine: &Machine, user| {
        let request = ListShareLinks { selection: ShareSelection::All, after: None };
        let page = machine.query_as(user, |access| list_share_links(access, &request, WallTime(0)));
        Vec::from_iter(page.unwrap().links.iter().map(|link| link.token.is_some()))
    };
    let revoke = |machine: &mut Machine| machine.once(RevokeShareLink { id });
    assert_eq!((tokens(&machine, "alice"), tokens(&machine, "mallory")), (vec![true], vec![]));
    assert_eq!(machine.as_user("mallory", revoke), ended(ShareRefusal::Unknown));

    machine.grant("home/alice", user("mallory"), "manage").unwrap();
    assert_eq!(tokens(&machine, "mallory"), [false]);
    machine.as_user("mallory", revoke).unwrap();
    assert_eq!(served(&machine, id), ended(ShareRefusal::Unknown));
}

#[test]
fn a_link_opens_only_with_its_token_and_password_and_in_time() {
    let (mut machine, _) = with_homes();
    let password = Some(Password("sesame".to_owned()));
    let request = CreateShareLink { password: password.clone(), ..request(PAY, ShareKind::Read) };
    let id = link_by(&mut machine, "alice", request).unwrap();
    let logged = dfs_core::format::encoding::encode(&machine.log.last().unwrap().command);
    assert!(!logged.windows(6).any(|bytes| bytes == b"sesame"));

    let now = timestamp(machine.now).wall;
    let link = machine.query_as("alice", |access| show_share_link(access, Some(id), now));
    let token = link.unwrap().token.unwrap();
    let forged = ShareToken::parse(&format!("{id}{:032}", 0)).unwrap();
    let open = |token, password, now| query(open_share_link(&machine.state, token, password, now));

    assert_eq!(open(token, password.as_ref(), now), Ok(id.session_name("alice")));
    assert_eq!(open(token, None, now), ended(ShareRefusal::WrongPassword));
    assert_eq!(open(forged, password.as_ref(), now), ended(ShareRefusal::Unknown));
    assert_eq!(open(token, password.as_ref(), now.plus(DAY)), ended(ShareRefusal::Expired));
}

#[test]
fn a_drop_box_only_adds_and_counts_each_file_against_its_limit() {
    let (mut machine, _) = with_homes();
    let kind = ShareKind::DropBox { bytes_max: 10_000 };
    assert_eq!(link_by(&mut machine, "alice", request(PAY, kind)), ended(ShareRefusal::WrongType));
    let id = link_by(&mut machine, "alice", request("home/alice", kind)).unwrap();

    let mut send = |text: &str, size| {
        let commit = new_file(text, Expect::Any, size);
        let commit = match size {
            0 => commit,
            _ => machine.as_user("alice", |machine| machine.stage_for(text, commit)),
        };
        let request = machine.key(machine.log.len() as u128).of(commit);
        machine.execute(Entry { caller: session(id), ..machine.entry(request) }).map(drop)
    };
    assert!(matches!(send(PAY, 0), Err(Refusal::AccessDenied { .. })));
    assert!(matches!(send("home/mallory/a", 0), Err(Refusal::AccessDenied { .. })));
    assert_eq!(send("home/alice/a", 0), Ok(()));
    assert_eq!(send("home/alice/b", 6000), ended(ShareRefusal::Full(5904)));
    assert_eq!(send("home/alice/b", 5904), Ok(()));
    assert_eq!(send("home/alice/c", 0), ended(ShareRefusal::Full(0)));
}

#[test]
fn ended_links_give_way_at_the_limit() {
    let mut machine = Machine::with_nodes(2);
    machine.share("home/alice", "alice", "all");
    for _ in 0..dfs_core::limit::LINKS_PER_NAME_MAX {
        share_link(&mut machine, "home/alice");
    }
    let another = request("home/alice", ShareKind::Read);
    assert_eq!(link_by(&mut machine, "alice", another.clone()), ended(ShareRefusal::TooMany));

    machine.wait(DAY.as_millis() as u64);
    link_by(&mut machine, "alice", another).unwrap();
    assert_eq!(machine.row_count(crate::state::SHARE_LINKS.number()), 1);
}
