//! Records which key made each credential, and on which host.

use crate::record::OriginRecord;
use crate::state::{HOSTS, MADE_ON, ORIGINS, Transaction};
use crate::table::{MetadataError, StateError, StateReader};
use dfs_core::format::FormatLevel;
use dfs_core::limit::HOST_USER_KEYS_MAX;
use dfs_core::model::refusal::Refusal;
use dfs_core::model::{CredentialId, JoinRefusal, Maker, SetKeyHost};
use dfs_core::types::id::KeyId;
use dfs_core::types::time::WallTime;

/// Records the maker of a credential. Keeps the host that is already recorded for it.
pub fn set(
    tx: &mut Transaction<'_>,
    id: CredentialId,
    maker: Maker,
    made: WallTime,
) -> Result<(), StateError> {
    let host = ORIGINS.get(&tx.state, id.clone())?.and_then(|earlier| earlier.host);
    tx.put(ORIGINS, id, &OriginRecord { maker, made, time: tx.counters.time, host });
    Ok(())
}

/// Records the caller as the maker of a credential.
///
/// If the caller uses an access key, the maker of that key is recorded instead.
pub fn set_to_caller(tx: &mut Transaction<'_>, id: CredentialId) -> Result<(), StateError> {
    let maker = caller(tx)?;
    set(tx, id, maker, tx.request.received)
}

/// Returns the key that counts as the maker of the caller's new credentials.
pub fn caller(tx: &Transaction<'_>) -> Result<Maker, StateError> {
    Ok(match tx.request.credential.clone() {
        Some(CredentialId::Key(key)) => Maker::Key { key, name: tx.request.user.clone() },
        // A provider's temporary key acts for its user's sign-ins, as a session of the console does.
        Some(CredentialId::Binding(name)) if tx.state.level >= FormatLevel::RELEASE_0_5 => {
            Maker::Key { key: KeyId::of_sign_in(&name), name }
        }
        Some(other) => ORIGINS.get(&tx.state, other)?.map_or_default(|origin| origin.maker),
        None => Maker::Unknown,
    })
}

/// Deletes the origin of a credential. Call it when the credential itself is deleted.
pub fn delete(tx: &mut Transaction<'_>, id: CredentialId) {
    tx.delete(ORIGINS, id);
}

/// Records the host of the caller's key.
pub fn set_own_host(
    tx: &mut Transaction<'_>,
    SetKeyHost { host }: &SetKeyHost,
) -> Result<(), MetadataError> {
    let Some(CredentialId::Key(key)) = tx.request.credential else {
        return Err(Refusal::NotPermitted.into());
    };
    if !dfs_core::placement::location::Location::is_name(host)
        || !HOSTS.contains(&tx.state, host.clone())?
    {
        return Err(JoinRefusal::UnknownHost.into());
    } else if public_keys_made_on(&tx.state, host)?.len() >= HOST_USER_KEYS_MAX {
        return Err(Refusal::TooLarge.into());
    }

    Ok(set_host(tx, key, host)?)
}

/// Records the host on which a user's key was created.
///
/// Does nothing if the key already has a host, or has no row in `ORIGINS`.
pub fn set_host(tx: &mut Transaction<'_>, key: KeyId, host: &str) -> Result<(), StateError> {
    if let Some(origin) =
        ORIGINS.get(&tx.state, CredentialId::Key(key))?.filter(|origin| origin.host.is_none())
    {
        tx.put(
            ORIGINS,
            CredentialId::Key(key),
            &OriginRecord { host: Some(host.to_owned()), ..origin },
        );
        tx.put(MADE_ON, (host.to_owned(), key), &());
    }
    Ok(())
}

/// Clears a removed host from the records of where keys were made, as its name can be reused.
///
/// Returns the user keys that were made on it.
pub fn forget_host(tx: &mut Transaction<'_>, host: &str) -> Result<Vec<KeyId>, StateError> {
    let keys = public_keys_made_on(&tx.state, host)?;
    for &key in &keys {
        let origin = ORIGINS.referred(&tx.state, CredentialId::Key(key))?;
        tx.put(ORIGINS, CredentialId::Key(key), &OriginRecord { host: None, ..origin });
        tx.delete(MADE_ON, (host.to_owned(), key));
    }
    Ok(keys)
}

/// Returns the user keys that were created on `host`.
fn public_keys_made_on(view: &dyn StateReader, host: &str) -> Result<Vec<KeyId>, StateError> {
    let row = |byte| (host.to_owned(), KeyId([byte; 16]));
    // Read beyond the limit, because a recovery can add one key to a host that is full.
    let rows = MADE_ON.range(row(0)..=row(u8::MAX)).keys(view, 2 * HOST_USER_KEYS_MAX)?;
    Ok(rows.into_iter().map(|(_, key)| key).collect())
}
