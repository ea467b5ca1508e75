//! Lets machines and users join: redeems invitations, and assigns names and ids to new keys.
//!
//! A known key keeps its name, and a request without a new key does not use up the invitation. So
//! an interrupted `join` can be repeated.

use super::{holder, invitation};
use crate::cluster::storage_nodes::StorageNodes;
use crate::cluster::{event, origin, query, returned_lists, revocation};
use crate::record::{HostRecord, NodeRecord};
use crate::state::{
    HOLDERS, HOST_DESCRIPTIONS, HOST_LOCATIONS, HOSTS, INVITATIONS, LAST_NUMBERS, NODES,
    Transaction, USED_KEYS, WAITING_KEYS,
};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::limit::{HOST_NODES_MAX, JOINED_NODES_MAX, TROUBLED_NODES_MAX};
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{
    CredentialId, Decision, DescribeHost, HostDescription, InvitationInfo, InvitedRole,
    JoinRefusal, KeyHolder, LocateHost, Maker, NodeMode, RemoveHost, Revoked, numbered_host_name,
};
use dfs_core::placement::location::Location;
use dfs_core::placement::quorum::Topology;
use dfs_core::types::backup::BackupId;
use dfs_core::types::id::{KeyId, NodeId, NodeName, Role};
use dfs_core::types::time::WallTime;
use dfs_core::wire::NodeAddress;
use dfs_core::wire::metadata::Roster;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The roles whose members are identified by a number, as in `storage-2`.
const NUMBERED: [Role; 4] = [Role::Host, Role::Metadata, Role::Storage, Role::Gateway];

/// How many numbers of each role a recovery skips, because machines may have joined since the state
/// was saved.
const SKIPPED_NUMBERS: u64 = 1000;

/// Records the keys of a user, or of a host and its new nodes.
///
/// The leader has checked that the sender has their private keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrol {
    /// The key of the invitation. A host that adds disks sends its own key instead.
    pub sender: KeyId,
    /// The key of the user or host.
    pub holder: KeyId,
    /// The name that a new host asks for. It gets a number appended if another host has it.
    pub name: String,
    /// The roles and keys of the new nodes.
    pub nodes: Vec<(Role, KeyId)>,
    /// The leader's wall-clock time.
    pub now: WallTime,
}

/// The result of [`Enrol`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Enrolment {
    /// The user or host, and then its new nodes.
    pub holders: Vec<KeyHolder>,
    /// False if all keys were known.
    pub is_new: bool,
}

/// Records the holder of a key that the root key has certified, unless it is already recorded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordHolder {
    /// The key.
    pub key: KeyId,
    /// The role, the name and the host in the key's certificate.
    pub holder: KeyHolder,
}

/// Lets a user, or a host with its new nodes, join: checks the invitation and records their keys.
pub fn enrol(tx: &mut Transaction<'_>, command: &Enrol) -> Result<Enrolment, MetadataError> {
    let Enrol { sender, holder, nodes, now, .. } = command;

    // `sender` is normally an invitation's key. A known host that adds disks sends its own key
    // instead, which is refused if the host runs only gateways.
    let invitation = if sender == holder {
        None
    } else {
        Some(invitation::valid_invitation(&tx.state, *sender, *now)?)
    };
    let role = match &invitation {
        Some(invitation) => invitation.role.clone(),
        None => {
            let (_, host) = host_of(&tx.state, *sender)?;
            if host.nodes.keys().all(|node| node.role == Role::Gateway) {
                return Err(JoinRefusal::OtherRole.into());
            }
            InvitedRole::Storage
        }
    };
    check_roles(&role, nodes)?;

    // Record the origin of each new key.
    let maker = match &invitation {
        Some(invitation) => invitation::maker_of(invitation),
        None => Maker::Key {
            key: *sender,
            name: format!("{}/{}", Role::Host, host_of(&tx.state, *sender)?.0),
        },
    };
    let mut is_new = false;
    for key in nodes.iter().map(|(_, key)| key).chain([holder]) {
        if !HOLDERS.contains(&tx.state, *key)? {
            is_new = true;
            origin::set(tx, CredentialId::Key(*key), maker.clone(), *now)?;
        }
    }

    // Only new keys use up the invitation, so that a join can be repeated.
    if is_new && let Some(invitation) = invitation {
        if invitation.used >= invitation.uses {
            return Err(JoinRefusal::UsedUp.into());
        }
        tx.put(INVITATIONS, *sender, &InvitationInfo { used: invitation.used + 1, ..invitation });
    }

    let user = |role, name| KeyHolder { role, name, host: None };
    let holders = match role {
        InvitedRole::User(name) => vec![add_user_key(tx, *holder, user(Role::Client, name))?],
        InvitedRole::Admin(name) => vec![add_user_key(tx, *holder, user(Role::Admin, name))?],
        InvitedRole::Storage | InvitedRole::Metadata | InvitedRole::Gateway => {
            add_nodes(tx, command)?
        }
    };
    Ok(Enrolment { holders, is_new })
}

/// Fails unless an invitation for the role `invited` allows this set of nodes.
fn check_roles(invited: &InvitedRole, nodes: &[(Role, KeyId)]) -> Result<(), Refusal> {
    if nodes.len() > JOINED_NODES_MAX {
        return Err(Refusal::TooLarge);
    }

    let count = |role| nodes.iter().filter(|(node_role, _)| *node_role == role).count();
    let fits = match invited {
        InvitedRole::Storage => count(Role::Storage) == nodes.len() && !nodes.is_empty(),
        InvitedRole::Metadata => {
            count(Role::Metadata) == 1 && count(Role::Storage) == nodes.len() - 1
        }
        InvitedRole::Gateway => count(Role::Gateway) == 1 && nodes.len() == 1,
        InvitedRole::User(_) | InvitedRole::Admin(_) => nodes.is_empty(),
    };
    fits.ok_or(JoinRefusal::OtherRole.into())
}

/// Returns the recorded holder of a key, or `None` if the key is new.
///
/// Fails if the key is no longer valid, or if `fits` rejects its holder.
fn existing_holder(
    tx: &Transaction<'_>,
    key: KeyId,
    fits: impl FnOnce(&KeyHolder) -> bool,
) -> Result<Option<KeyHolder>, MetadataError> {
    let holder = tx.get(HOLDERS, key)?;
    if revocation::is_revoked(&tx.state, &Revoked::Key(key))? {
        return Err(Refusal::Revoked.into());
    }

    match holder {
        Some(holder) if fits(&holder) => holder::renewable_holder(&tx.state, key).map(Some),
        Some(_) => Err(JoinRefusal::KeyInUse.into()),
        None => Ok(None),
    }
}

/// Records a user's key. Fails if the key belongs to another holder.
fn add_user_key(
    tx: &mut Transaction<'_>,
    key: KeyId,
    user: KeyHolder,
) -> Result<KeyHolder, MetadataError> {
    existing_holder(tx, key, |holder| *holder == user)?;
    put_holder(tx, key, &user);
    Ok(user)
}

/// Adds nodes to a new or known host. Returns the holders of the host's key and the nodes' keys.
fn add_nodes(tx: &mut Transaction<'_>, command: &Enrol) -> Result<Vec<KeyHolder>, MetadataError> {
    let host_holder = match existing_holder(tx, command.holder, |holder| holder.role == Role::Host)?
    {
        Some(host_holder) if host_holder.host.is_some() => host_holder,
        _ => add_host(tx, command)?,
    };
    let (name, mut host) = host_of(&tx.state, command.holder)?;

    let mut holders = vec![host_holder.clone()];
    for &(role, key) in &command.nodes {
        // A node that the root key has certified already has an id, but no host yet.
        let fits = |holder: &KeyHolder| {
            holder.role == role && (holder.host == host_holder.host || holder.host.is_none())
        };
        let id = match existing_holder(tx, key, fits)? {
            Some(holder) => reserve_id(tx, holder.node().ok_or(JoinRefusal::KeyInUse)?)?,
            None => allocate_id(tx, role)?,
        };

        let holder = KeyHolder { role, name: id.to_string(), host: host_holder.host.clone() };
        put_holder(tx, key, &holder);
        host.nodes.insert(NodeName { role, id }, key);
        holders.push(holder);
    }

    if host.nodes.len() > HOST_NODES_MAX {
        return Err(JoinRefusal::TooManyNodes.into());
    }
    tx.put(HOSTS, name, &host);
    Ok(holders)
}

/// Adds a host without nodes, under a unique name.
fn add_host(tx: &mut Transaction<'_>, command: &Enrol) -> Result<KeyHolder, MetadataError> {
    let mut name = command.name.clone();
    if name.is_empty() || !Location::is_name(&name) {
        return Err(Refusal::Malformed.into());
    }

    let mut id = allocate_id(tx, Role::Host)?;

    // A cluster that is founded with a single disk needs a special write quorum.
    let disks = command.nodes.iter().filter(|(role, _)| *role == Role::Storage).count();
    if id == NodeId(1) && tx.counters.storage_nodes == 0 && disks == 1 {
        tx.counters.topology = Topology::OneDisk;
    }

    // If the name is taken, append the host's id.
    if HOSTS.contains(&tx.state, name.clone())? {
        while HOSTS.contains(&tx.state, numbered_host_name(&name, id))? {
            id = allocate_id(tx, Role::Host)?;
        }
        name = numbered_host_name(&name, id);
    }

    tx.put(
        HOSTS,
        name.clone(),
        &HostRecord { key: Some(command.holder), nodes: Default::default() },
    );
    let holder = KeyHolder { role: Role::Host, name: id.to_string(), host: Some(name) };
    put_holder(tx, command.holder, &holder);
    Ok(holder)
}

/// Records a key, and attaches it to the host that its certificate names.
///
/// This lets a machine rejoin after a recovery lost its record, or after it lost its keys. A
/// replaced key is never attached to its host again.
pub fn record_holder(
    tx: &mut Transaction<'_>,
    RecordHolder { key, holder }: &RecordHolder,
) -> Result<(), MetadataError> {
    if revocation::is_revoked(&tx.state, &Revoked::Key(*key))? {
        return Err(Refusal::Revoked.into());
    } else if HOLDERS.contains(&tx.state, *key)? {
        return Ok(());
    }

    if let Some(name) = &holder.host {
        let mut host = tx.get(HOSTS, name.clone())?.unwrap_or_default();
        let old_key = match holder.role {
            Role::Host => host.key.replace(*key),
            _ => host.nodes.insert(holder.node().ok_or(Refusal::Malformed)?, *key),
        };

        if let Some(old_key) = old_key {
            if HOLDERS.referred(&tx.state, old_key)? != *holder {
                return Err(JoinRefusal::NameInUse.into());
            }

            // Retire the old key. A metadata node's key is special, because it signed the
            // revocation lists that storage nodes return after a recovery. It is revoked, but
            // those signatures stay valid for now.
            if holder.role != Role::Metadata {
                retire_public_key(tx, old_key)?;
            } else if revocation::revoke(tx, &Revoked::Key(old_key))? {
                returned_lists::keep_signatures(tx, old_key)?;
            }
        } else if host.nodes.len() > HOST_NODES_MAX {
            return Err(JoinRefusal::TooManyNodes.into());
        }

        let id = NodeId(holder.name.parse().map_err(|_| Refusal::Malformed)?);
        reserve_id(tx, NodeName { role: holder.role, id })?;
        tx.put(HOSTS, name.clone(), &host);
    }

    put_holder(tx, *key, holder);
    Ok(())
}

/// Returns the current key of a host, or of one of its nodes.
pub fn current_public_key(
    view: &dyn StateReader,
    holder: &KeyHolder,
) -> Result<Option<KeyId>, StateError> {
    let Some(name) = &holder.host else { return Ok(None) };
    let Some(host) = HOSTS.get(view, name.clone())? else { return Ok(None) };

    Ok(match holder.role {
        Role::Host => host.key,
        _ => holder.node().and_then(|node| host.nodes.get(&node).copied()),
    })
}

/// Adds a key to `HOLDERS`, so that the cluster renews its certificates.
pub fn put_holder(tx: &mut Transaction<'_>, key: KeyId, holder: &KeyHolder) {
    tx.put(HOLDERS, key, holder);
    // A key belongs in only one table, so remove it from the other two.
    tx.delete(USED_KEYS, key);
    tx.delete(WAITING_KEYS, key);
}

/// Marks a node's id as taken, so that [`allocate_id`] never returns it.
fn reserve_id(
    tx: &mut Transaction<'_>,
    NodeName { role, id }: NodeName,
) -> Result<NodeId, MetadataError> {
    if tx.get(LAST_NUMBERS, role.to_string())? < Some(id.0) {
        tx.put(LAST_NUMBERS, role.to_string(), &id.0);
    }
    Ok(id)
}

/// Allocates the next unused id for a role.
fn allocate_id(tx: &mut Transaction<'_>, role: Role) -> Result<NodeId, MetadataError> {
    let mut id = NodeId(tx.get(LAST_NUMBERS, role.to_string())?.unwrap_or(0).saturating_add(1));
    // Skip ids under which a storage node has already registered.
    while role == Role::Storage && NODES.contains(&tx.state, id)? {
        id.0 += 1;
    }

    tx.put(LAST_NUMBERS, role.to_string(), &id.0);
    Ok(id)
}

/// After a recovery, avoids conflicts with machines that joined since the state was saved.
///
/// Skips the ids that may have been assigned since the state was saved. Drops the invitations,
/// which may have been used up or revoked since.
pub fn forget_recent(tx: &mut Transaction<'_>) -> Result<(), MetadataError> {
    // Ids need skipping only if this cluster has ever assigned one to a host.
    if LAST_NUMBERS.contains(&tx.state, Role::Host.to_string())? {
        for role in NUMBERED {
            let last = tx.get(LAST_NUMBERS, role.to_string())?.unwrap_or(0);
            tx.put(LAST_NUMBERS, role.to_string(), &(last + SKIPPED_NUMBERS));
        }
    }

    for info in invitation::invitations(&tx.state)? {
        invitation::delete(tx, info.key);
    }
    Ok(())
}

/// Returns the name and the record of the host with this key.
///
/// # Errors
/// [`JoinRefusal::UnknownHost`].
pub fn host_of(view: &dyn StateReader, key: KeyId) -> Result<(String, HostRecord), MetadataError> {
    let holder = HOLDERS.get(view, key)?.filter(|holder| holder.role == Role::Host);
    let name = holder.and_then(|holder| holder.host).ok_or(JoinRefusal::UnknownHost)?;
    Ok((name.clone(), HOSTS.referred(view, name)?))
}

/// Returns a host's nodes, including removed ones. An unknown host has none.
///
/// # Errors
/// The state cannot be read.
pub fn nodes_of_host(view: &dyn StateReader, name: &str) -> Result<Vec<NodeName>, StateError> {
    Ok(HOSTS
        .get(view, name.to_owned())?
        .into_iter()
        .flat_map(|host| host.nodes.into_keys())
        .collect())
}

/// Returns up to [`TROUBLED_NODES_MAX`] storage nodes that belong to no host.
///
/// This happens if a recovery lost the record of their join. A cluster with an external authority
/// records no hosts, so its result is empty.
///
/// # Errors
/// The state cannot be read.
pub fn nodes_without_host(
    view: &dyn StateReader,
    nodes: &StorageNodes,
) -> Result<Vec<NodeId>, StateError> {
    let hosts = HOSTS.range(..).rows(view, usize::MAX)?;
    let hosted_nodes: BTreeSet<NodeName> =
        hosts.into_iter().flat_map(|(_, host)| host.nodes.into_keys()).collect();

    let is_lost = |node: &NodeId| {
        !hosted_nodes.is_empty() && !hosted_nodes.contains(&NodeName::storage(*node))
    };
    Ok(nodes.iter().map(|record| record.node).filter(is_lost).take(TROUBLED_NODES_MAX).collect())
}

/// Returns true if the cluster has no record that it, or its recovery key, certified a node's key.
///
/// A cluster with an external authority records no hosts, so its result is false.
///
/// # Errors
/// The state cannot be read.
pub fn lacks_enrolment(view: &dyn StateReader, key: KeyId) -> Result<bool, StateError> {
    Ok(!HOLDERS.contains(view, key)? && LAST_NUMBERS.contains(view, Role::Host.to_string())?)
}

/// Stores the description of a host, unless the host was removed meanwhile.
pub fn describe(
    tx: &mut Transaction<'_>,
    DescribeHost { name, description }: &DescribeHost,
) -> Result<(), MetadataError> {
    HOSTS.contains(&tx.state, name.clone())?.ok_or(JoinRefusal::UnknownHost)?;
    tx.put(HOST_DESCRIPTIONS, name.clone(), description);
    Ok(())
}

/// Stores or deletes the location of a host, unless the host was removed meanwhile.
pub fn locate(
    tx: &mut Transaction<'_>,
    LocateHost { name, location }: &LocateHost,
) -> Result<(), MetadataError> {
    HOSTS.contains(&tx.state, name.clone())?.ok_or(JoinRefusal::UnknownHost)?;
    match location {
        Some(location) => tx.put(HOST_LOCATIONS, name.clone(), location),
        None => tx.delete(HOST_LOCATIONS, name.clone()),
    }
    Ok(())
}

/// Returns the description of the host with this name, if it has one.
///
/// # Errors
/// The state cannot be read.
pub fn host_description(
    view: &dyn StateReader,
    name: &str,
) -> Result<Option<HostDescription>, StateError> {
    HOST_DESCRIPTIONS.get(view, name.to_owned())
}

/// Returns the names of all hosts.
///
/// # Errors
/// The state cannot be read.
pub fn host_names(view: &dyn StateReader) -> Result<Vec<String>, StateError> {
    HOSTS.range(..).keys(view, usize::MAX)
}

/// Returns the roster of a state that ends with the log entry `entry`, and has these `members`.
///
/// A node's host is the one that it joined with. Only a node that the cluster did not enrol is
/// taken at its word.
pub fn roster(
    view: &dyn StateReader,
    entry: u64,
    members: Vec<NodeAddress>,
) -> Result<Roster, StateError> {
    let mut hosts = BTreeMap::new();
    for (name, host) in HOSTS.range(..).rows(view, usize::MAX)? {
        hosts.extend(host.nodes.into_keys().map(|node| (node, name.clone())));
    }

    let nodes = query::all_nodes(view)?.into_iter().filter(|node| node.mode != NodeMode::Removed);
    let storage = nodes.map(|NodeRecord { node, address, location, .. }| {
        let host = hosts.remove(&NodeName::storage(node)).unwrap_or(location.host);
        (NodeAddress { node, address }, host)
    });

    let history = query::cluster(view)?.map_or_default(|(cluster, _)| cluster.history);
    Ok(Roster { as_of: BackupId::new(history, entry), members, storage: storage.collect() })
}

/// Removes a host, and revokes its keys.
///
/// User keys that were made on the host are revoked too, unless the host removes itself. The leader
/// has checked that the host runs no member of the metadata cluster.
pub fn remove(
    tx: &mut Transaction<'_>,
    RemoveHost { name }: &RemoveHost,
) -> Result<(), MetadataError> {
    let host = tx.get(HOSTS, name.clone())?.ok_or(JoinRefusal::UnknownHost)?;
    // The host's storage nodes must be removed first.
    for node in host.nodes.keys().filter(|node| node.role == Role::Storage) {
        if tx.node(node.id)?.is_some_and(|record| record.mode != NodeMode::Removed) {
            return Err(JoinRefusal::HostHasNode(*node).into());
        }
    }

    for key in host.nodes.into_values().chain(host.key) {
        retire_public_key(tx, key)?;
    }

    let removes_itself = tx.request.user == format!("{}/{name}", Role::Host);
    let user_keys = origin::forget_host(tx, name)?;
    if !removes_itself {
        for key in user_keys {
            // Do not let callers lock themselves out.
            if tx.request.credential == Some(CredentialId::Key(key)) {
                return Err(Refusal::OwnKeyOnHost.into());
            }
            if revocation::revoke(tx, &Revoked::Key(key))? {
                event::add(
                    tx,
                    tx.request.received,
                    Decision::KeyRevoked { by: tx.request.user.clone(), key },
                )?;
            }
        }
    }

    if HOST_DESCRIPTIONS.contains(&tx.state, name.clone())? {
        tx.delete(HOST_DESCRIPTIONS, name.clone());
    }
    if HOST_LOCATIONS.contains(&tx.state, name.clone())? {
        tx.delete(HOST_LOCATIONS, name.clone());
    }
    tx.delete(HOSTS, name.clone());
    Ok(())
}

/// Revokes the key of a node or host.
///
/// Its record moves to `USED_KEYS`, so that the credentials it created can still be traced to it.
fn retire_public_key(tx: &mut Transaction<'_>, key: KeyId) -> Result<(), MetadataError> {
    revocation::revoke(tx, &Revoked::Key(key))?;
    if let Some(holder) = tx.get(HOLDERS, key)? {
        tx.put(USED_KEYS, key, &KeyHolder { host: None, ..holder });
    }
    tx.delete(HOLDERS, key);
    Ok(())
}
