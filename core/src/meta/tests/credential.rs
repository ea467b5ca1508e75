//! The list of credentials: their makers, what ends with a key, and what a recovery accepts.

mod recovery;

use super::joining::{enrolment, issuer};
use super::*;
use crate::descent::{Ancestor, Descent, Fate};
use crate::id::{KeyId, NodeName, Role};

/// The key of the first administrator.
const ROOT: u8 = 1;

fn key(number: u8) -> KeyId {
    KeyId([number; 16])
}

fn presented(number: u8, role: Role, name: &str) -> PresentedKey {
    let holder = KeyHolder { role, name: name.into(), host: None };
    PresentedKey { key: key(number), holder, signed_after: None, is_member: false }
}

/// A cluster with an issuer, the administrator `root`, and the user `alice`.
fn founded() -> Machine {
    let mut machine = Machine::with_nodes(2);
    machine.apply(RecordRootKey { presented: presented(ROOT, Role::Admin, "root") }).unwrap();
    machine.once_with(ROOT, issuer(200)).unwrap();
    machine.once_with(ROOT, AddUser { name: "alice".into(), home: None }).unwrap();
    machine
}

impl Machine {
    fn caller_with(&self, sender: u8) -> Caller {
        let holder = [HOLDERS, USED_KEYS].iter().find_map(|keys| keys.get(&self.state, key(sender)).unwrap()).unwrap();
        Caller::of(holder.role, &holder.name).with_key(key(sender))
    }

    fn once_with<R, T>(&mut self, sender: u8, request: R) -> Result<T, Refusal>
    where
        Once<R>: LogCommand<Outcome = T>,
    {
        let request = self.key(1 << 126 | self.log.len() as u128).of(request);
        let outcome = self.execute(Entry { caller: self.caller_with(sender), ..self.entry(request) })?;
        Ok(<Once<R>>::outcome(outcome).unwrap())
    }

    fn invite_with(&mut self, sender: u8, id: u8, role: InvitedRole) {
        let (by, expires) = (self.caller_with(sender).name().to_owned(), WallTime(u64::MAX));
        let info = InvitationInfo {
            key: key(id),
            role,
            uses: 1,
            used: 0,
            expires,
            by,
            by_key: key(sender),
            is_revoked: false,
        };
        self.apply(AddInvitation { info, now: WallTime(START.0 + self.now) }).unwrap();
    }

    /// Lets the key `holder` join, with an invitation of the key `sender`.
    fn bring_in(&mut self, sender: u8, holder: u8, role: InvitedRole, nodes: &[(Role, u8)]) {
        self.invite_with(sender, holder + 100, role);
        self.apply(Enrol { now: WallTime(START.0 + self.now), ..enrolment(holder + 100, holder, nodes) }).unwrap();
    }

    fn access_key_with(&mut self, sender: u8, id: &str) -> Signer {
        let request = CreateAccessKey { id: id.parse().unwrap(), user: Some("alice".into()), imported: None };
        let command = query(self.access().seal_access_key(request, self.log.len() as u64)).unwrap();
        self.once_with(sender, command).unwrap().signer()
    }

    fn change_rights(&mut self, sender: u8, added: &str, removed: &str) {
        let [added, removed] = [added, removed].map(|rights| rights.parse().unwrap_or_default());
        let (directory, principal) = (FileTarget::Inode(InodeId::ROOT), Principal::User("alice".into()));
        self.once_with(sender, ChangeGrant { directory, principal, added, removed }).unwrap();
    }

    fn revoke_with(&mut self, sender: u8, revoked: u8) {
        self.once_with(sender, CheckedRevokeKey { key: key(revoked), sender: key(sender) }).unwrap();
    }

    fn accepts(&self, signer: &Signer) -> bool {
        let Signer::Key(id, _) = signer else { unreachable!() };
        let signs = Access::of(&self.state, &Caller::Signed { gateway: "gateway/1".into(), signer: signer.clone() });
        let fetched = access_key(&self.state, id).is_ok_and(|found| found.info.signer() == *signer);
        assert_eq!(signs.is_ok(), fetched, "a gateway gets the secret of exactly the keys that work");
        fetched
    }

    fn credentials(&self) -> Vec<CredentialInfo> {
        let mut all: Vec<CredentialInfo> = Vec::new();
        loop {
            let request = ListCredentials { after: all.last().map(|last| last.credential.id()) };
            match query(self.access().list_credentials(&request, WallTime(START.0 + self.now))).unwrap() {
                page if page.is_empty() => return all,
                page => all.extend(page),
            }
        }
    }

    fn state_of(&self, number: u8) -> Option<CredentialState> {
        let is_it = |info: &CredentialInfo| info.credential.id() == CredentialId::Key(key(number));
        self.credentials().into_iter().find(is_it).map(|info| info.state)
    }

    /// Returns the fate of each descendant, with `caller` as the operator. The storage nodes with odd numbers run.
    fn plan(&self, ancestor: Ancestor, made_since: Option<u64>, caller: u8) -> BTreeMap<String, Fate> {
        let running = [1, 3, 5].map(|node| NodeName::storage(NodeId(node))).into();
        let descent = Descent {
            ancestor,
            made_since: made_since.map(|since| WallTime(START.0 + since)),
            caller: key(caller),
            running,
        };
        descent.plan(&self.credentials()).iter().map(|found| (short_name(&found.info.credential), found.fate)).collect()
    }
}

fn short_name(credential: &Credential) -> String {
    match credential {
        Credential::UserKey(_, holder) | Credential::NodeKey(_, holder) | Credential::HostKey(_, holder) => {
            holder.to_string()
        }
        Credential::Issuer { .. } => "issuer".to_owned(),
        Credential::Invitation(info) => format!("invitation for {}", info.role),
        Credential::AccessKey(info) => info.id.to_string(),
        Credential::Grant(_) => "grant".to_owned(),
    }
}

/// Returns a cluster in which the key 2 of the administrator `carol` has made one credential of each kind at the time 1000, and
/// the access key `early` before.
fn robbed() -> Machine {
    let mut machine = founded();
    machine.bring_in(ROOT, 2, InvitedRole::Admin("carol".into()), &[]);
    machine.access_key_with(2, "early");
    machine.bring_in(2, 9, InvitedRole::User("bob".into()), &[]);
    machine.wait(1000);
    machine.bring_in(2, 3, InvitedRole::Admin("ghost".into()), &[]);
    machine.bring_in(2, 10, InvitedRole::Storage, &[(Role::Storage, 11), (Role::Storage, 12)]);
    machine.once_with(2, issuer(201)).unwrap();
    machine.invite_with(2, 50, InvitedRole::Gateway);
    machine.access_key_with(2, "direct");
    machine.access_key_with(3, "indirect");
    machine.change_rights(2, "read", "");
    machine
}

#[test]
fn each_kind_of_credential_is_listed_with_its_maker() {
    let mut kinds = [false; 7];
    for info in robbed().credentials().iter().filter(|info| info.maker.key() == Some(key(2))) {
        // A new kind needs a place here, and a sample in `robbed`.
        let place = match &info.credential {
            Credential::UserKey(..) => 0,
            Credential::NodeKey(..) => 1,
            Credential::HostKey(..) => 2,
            Credential::Issuer { .. } => 3,
            Credential::Invitation(_) => 4,
            Credential::AccessKey(_) => 5,
            Credential::Grant(_) => 6,
        };
        assert_eq!(info.host.as_deref(), matches!(place, 1 | 2).then_some("oak"));
        kinds[place] |= info.made == Some(WallTime(START.0 + 1000));
    }
    assert_eq!(kinds, [true; 7]);
}

#[test]
fn long_lists_have_each_credential_once() {
    let mut machine = robbed();
    let before = machine.credentials().len();
    for number in 0..1500_u128 {
        let presented =
            PresentedKey { key: KeyId((number << 110).to_be_bytes()), ..presented(0, Role::Client, "alice") };
        machine.apply(RecordKeyUse { presented }).unwrap();
    }
    for number in 0..700 {
        let home = Some(Home { directory: name(&format!("u{number}")), quota: Quota::default() });
        machine.once(AddUser { name: format!("u{number}"), home }).unwrap();
        let request = CreateAccessKey {
            id: format!("key{number}").parse().unwrap(),
            user: Some(format!("u{number}")),
            imported: None,
        };
        machine.once(query(machine.access().seal_access_key(request, 0)).unwrap()).unwrap();
    }
    let all = machine.credentials();
    assert_eq!(all.len(), before + 1500 + 2 * 700);
    assert!(all.is_sorted_by(|first, second| first.credential.id() < second.credential.id()));
}

#[test]
fn only_invitations_and_access_keys_end_with_their_maker_unless_a_time_is_given() {
    use Fate::{EndsByTime, EndsWithAncestor, PresentIssuer, RunningNode, Stays};
    let machine = robbed();
    let expected = [
        ("admin ghost", Stays, EndsByTime),
        ("client bob", Stays, Stays),
        ("direct", EndsWithAncestor, EndsWithAncestor),
        ("early", EndsWithAncestor, EndsWithAncestor),
        ("grant", Stays, EndsByTime),
        ("host oak", Stays, EndsByTime),
        ("indirect", Stays, EndsByTime),
        ("invitation for gateway", EndsWithAncestor, EndsWithAncestor),
        ("issuer", PresentIssuer, PresentIssuer),
        ("storage-3", RunningNode, RunningNode),
        ("storage-4", Stays, EndsByTime),
    ];
    let plan = |since| machine.plan(Ancestor::Key(key(2)), since, ROOT);
    assert_eq!(plan(None), expected.map(|(name, fate, _)| (name.to_owned(), fate)).into());
    assert_eq!(plan(Some(1000)), expected.map(|(name, _, fate)| (name.to_owned(), fate)).into());
    assert_eq!(machine.plan(Ancestor::Key(key(ROOT)), Some(0), 3)["admin ghost"], Fate::OwnKey);
    assert_eq!(machine.plan(Ancestor::User("carol".into()), None, ROOT)["admin carol"], EndsWithAncestor);
}

#[test]
fn a_revoked_key_does_not_hide_its_descendants() {
    let mut machine = robbed();
    machine.bring_in(3, 4, InvitedRole::Admin("ghost2".into()), &[]);
    machine.revoke_with(4, 3);
    let plan = machine.plan(Ancestor::Key(key(2)), None, ROOT);
    assert_eq!((plan.get("admin ghost"), plan["admin ghost2"]), (None, Fate::Stays));
}

#[test]
fn an_access_key_ends_with_the_key_and_with_the_user_that_made_it() {
    let endings: [fn(&mut Machine); 2] = [
        |machine| machine.revoke_with(ROOT, 2),
        |machine| machine.once_with(ROOT, RemoveUser { name: "carol".into() }).unwrap(),
    ];
    for end in endings {
        let mut machine = founded();
        machine.bring_in(ROOT, 2, InvitedRole::Admin("carol".into()), &[]);
        let (stolen, other) = (machine.access_key_with(2, "stolen"), machine.access_key_with(ROOT, "other"));
        end(&mut machine);
        assert_eq!((machine.accepts(&stolen), machine.accepts(&other)), (false, true));
        for user in [None, Some("alice".to_owned())] {
            let listed = query(machine.access().list_access_keys(&ListAccessKeys { user, after: None })).unwrap();
            assert_eq!(Vec::from_iter(listed.iter().map(AccessKeyInfo::signer)), std::slice::from_ref(&other));
        }
        let late = AddUser { name: "late".into(), home: None };
        assert_eq!(machine.once_with(2, late), Err(Refusal::Revoked), "its request was on the way");
        let again = machine.access_key_with(ROOT, "stolen");
        assert_eq!((machine.accepts(&stolen), machine.accepts(&again)), (false, true));
    }
}

#[test]
fn a_grant_that_an_access_key_makes_descends_from_the_maker_of_that_key() {
    let mut machine = founded();
    machine.bring_in(ROOT, 2, InvitedRole::User("alice".into()), &[]);
    machine.change_rights(ROOT, "all", "");
    machine.signer = Some(machine.access_key_with(2, "stolen"));
    machine.grant("/", Principal::Group(ANONYMOUS.into()), "read").unwrap();
    machine.signer = None;
    assert_eq!(machine.plan(Ancestor::Key(key(2)), Some(0), ROOT)["grant"], Fate::EndsByTime);
}

#[test]
fn the_key_of_a_user_ends_with_its_host_unless_that_leaves_by_itself() {
    let mut machine = founded();
    machine.bring_in(ROOT, 10, InvitedRole::Gateway, &[(Role::Gateway, 11)]);
    machine.bring_in(ROOT, 20, InvitedRole::Gateway, &[(Role::Gateway, 21)]);
    machine.bring_in(ROOT, 2, InvitedRole::Admin("carol".into()), &[]);
    let set_host = |machine: &mut Machine, host: &str| {
        machine.execute(Entry { caller: machine.caller_with(ROOT), ..machine.entry(SetKeyHost { host: host.into() }) })
    };
    assert_eq!(set_host(&mut machine, "elm"), Err(JoinRefusal::UnknownHost.into()));
    set_host(&mut machine, "oak").unwrap();
    set_host(&mut machine, "oak-2").unwrap();
    let (made, remove) = (machine.access_key_with(ROOT, "made"), || RemoveHost { name: "oak".into() });

    let mut left = machine.clone();
    let caller = Caller::Admin("host/oak".into());
    left.execute(Entry { caller, ..left.entry(left.key(7).of(remove())) }).unwrap();
    left.bring_in(ROOT, 30, InvitedRole::Gateway, &[(Role::Gateway, 31)]);
    left.once_with(2, remove()).unwrap();
    assert!(left.accepts(&made), "the key is not of the next host with that name");

    assert_eq!(machine.once_with(ROOT, remove()), Err(Refusal::OwnKeyOnHost));
    assert_eq!(machine.plan(Ancestor::Host("oak".into()), None, 2)["admin root"], Fate::EndsWithAncestor);
    machine.once_with(2, remove()).unwrap();
    assert_eq!([ROOT, 2].map(|id| machine.state_of(id).unwrap()), [CredentialState::Revoked, CredentialState::Valid]);
    assert!(!machine.accepts(&made));
}

#[test]
fn a_key_is_listed_at_its_first_use_but_is_not_renewed_and_keeps_its_name() {
    let (mut machine, outside) = (founded(), presented(5, Role::Client, "alice"));
    assert_eq!(query(judge_key(&machine.state, &outside)), Ok(KeyVerdict::New));
    assert_eq!(machine.apply(RecordKeyUse { presented: outside.clone() }), Ok(true));
    assert_eq!(query(judge_key(&machine.state, &outside)), Ok(KeyVerdict::Listed));
    assert_eq!(machine.state_of(5), Some(CredentialState::Valid));
    assert_eq!(query(renewable_holder(&machine.state, key(5))), Err(JoinRefusal::UnknownKey.into()));
    for forged in
        [presented(5, Role::Admin, "alice"), presented(5, Role::Metadata, "1"), presented(ROOT, Role::Admin, "x")]
    {
        assert_eq!(query(judge_key(&machine.state, &forged)), Err(JoinRefusal::KeyInUse.into()));
    }
}

#[test]
fn users_cannot_fill_the_revocation_list_and_an_old_client_gets_the_entries_that_it_knows() {
    let mut machine = founded();
    let revoke_new_key = |machine: &mut Machine| {
        machine.access_key_with(ROOT, "brief");
        machine.once(RevokeAccessKey { id: "brief".parse().unwrap() }).unwrap();
        counters(&machine.state).unwrap().revocations
    };
    assert_eq!(revoke_new_key(&mut machine), 1);
    [7, 8].into_iter().for_each(|revoked| machine.revoke_with(ROOT, revoked));
    assert_eq!(revocations_up_to(&machine.state, FormatLevel::FIRST, 1).unwrap(), [Revoked::Key(key(8))]);
    let half_full = super::super::record::Counters {
        revocations: crate::limit::USER_REVOCATIONS_MAX,
        ..counters(&machine.state).unwrap()
    };
    machine.tamper(|state| COUNTERS.put(state, (), &half_full));
    assert_eq!(revoke_new_key(&mut machine), half_full.revocations);
    machine.revoke_with(ROOT, 9);
}

#[test]
fn each_right_of_a_grant_descends_from_the_key_that_has_added_it() {
    let mut machine = robbed();
    machine.wait(1000);
    machine.change_rights(ROOT, "list,write", "");
    let descent =
        Descent { ancestor: Ancestor::Key(key(2)), made_since: Some(START), caller: key(ROOT), running: [].into() };
    let rights = descent.plan(&machine.credentials()).into_iter().filter_map(|found| match found.info.credential {
        Credential::Grant(grant) => Some((grant.rights.to_string(), found.fate)),
        _ => None,
    });
    assert_eq!(Vec::from_iter(rights), [("read".to_owned(), Fate::EndsByTime)]);
}

#[test]
fn descent_continues_through_a_machine_that_has_left() {
    let mut machine = founded();
    machine.bring_in(ROOT, 2, InvitedRole::Admin("carol".into()), &[]);
    machine.bring_in(2, 10, InvitedRole::Metadata, &[(Role::Metadata, 11)]);
    machine.change_rights(11, "read", "");
    machine.once(RemoveHost { name: "oak".into() }).unwrap();
    assert_eq!(machine.plan(Ancestor::Key(key(2)), Some(0), ROOT), [("grant".to_owned(), Fate::EndsByTime)].into());
    assert!(machine.plan(Ancestor::Host("oak".into()), Some(0), ROOT).is_empty(), "another host can get this name");
}

#[test]
fn a_rotation_ends_a_forged_key_with_its_access_keys_and_invitations() {
    let mut machine = founded();
    machine.once_with(ROOT, issuer(201)).unwrap();
    machine.apply(RecordKeyUse { presented: presented(5, Role::Admin, "root") }).unwrap();
    let signers = [(5, "forged"), (ROOT, "kept")].map(|(by, id)| machine.access_key_with(by, id));
    machine.invite_with(5, 50, InvitedRole::Gateway);
    machine.bring_in(5, 3, InvitedRole::Admin("ghost".into()), &[]);
    assert_eq!(machine.plan(Ancestor::Key(key(200)), Some(0), ROOT)["admin ghost"], Fate::EndsByTime);
    assert!(machine.accepts(&signers[0]));

    machine.apply(RevokeIssuers { before: key(201) }).unwrap();
    assert_eq!(signers.map(|signer| machine.accepts(&signer)), [false, true]);
    assert_eq!(query(valid_invitation(&machine.state, key(50), START)), Err(JoinRefusal::Revoked.into()));
    assert_eq!(machine.state_of(5), Some(CredentialState::Revoked));
}
