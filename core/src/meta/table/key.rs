//! The parts of keys. Encoded keys have the same order as their values.

use crate::id::{
    BlobNumber, CommitNumber, GroupIndex, History, InodeId, KeyId, NodeId, RequestId, SessionId, UploadNonce,
};
use crate::model::{MultipartId, Principal, Revoked, Rights};
use crate::name::NameBytes;
use crate::position::LeadershipId;
use crate::time::ClusterTime;
use std::cmp::Reverse;

/// The key of a table, or a part of one. No encoded value begins with another one, so tuples keep the order too.
pub trait Key: Sized {
    /// Appends the value to a key.
    fn write(&self, key: &mut Vec<u8>);

    /// Takes a value from the start of `key`.
    fn read(key: &mut &[u8]) -> Option<Self>;
}

/// The highest number that is encoded as a single byte. Higher first bytes state how many bytes follow.
const SINGLE_BYTE_MAX: u8 = u8::MAX - size_of::<u64>() as u8;

/// A small number is one byte. Others are their length, and their big-endian bytes without leading zeros.
impl Key for u64 {
    fn write(&self, key: &mut Vec<u8>) {
        match u8::try_from(*self) {
            Ok(small) if small <= SINGLE_BYTE_MAX => key.push(small),
            _ => {
                let digits = &self.to_be_bytes()[self.leading_zeros() as usize / 8..];
                key.push(SINGLE_BYTE_MAX + digits.len() as u8);
                key.extend_from_slice(digits);
            }
        }
    }

    fn read(key: &mut &[u8]) -> Option<u64> {
        let first = *key.split_off_first()?;
        let Some(count) = first.checked_sub(SINGLE_BYTE_MAX).filter(|count| *count > 0) else {
            return Some(first.into());
        };
        Some(key.split_off(..usize::from(count))?.iter().fold(0, |number, digit| number << 8 | u64::from(*digit)))
    }
}

/// These are random, so they keep their leading zeros.
impl Key for u128 {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.to_be_bytes());
    }

    fn read(key: &mut &[u8]) -> Option<u128> {
        key.split_off(..size_of::<u128>())?.try_into().ok().map(u128::from_be_bytes)
    }
}

/// A NUL ends the bytes, so a stored name must not contain one.
impl Key for NameBytes {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self);
        key.push(0);
    }

    fn read(key: &mut &[u8]) -> Option<NameBytes> {
        let text = key.split_off(..=key.iter().position(|byte| *byte == 0)?)?;
        Some(text[..text.len() - 1].into())
    }
}

impl Key for Revoked {
    fn write(&self, key: &mut Vec<u8>) {
        match self {
            Revoked::User(name) => (0_u64, NameBytes::from(name.as_bytes())).write(key),
            Revoked::Key(id) => (1_u64, u128::from_be_bytes(id.0)).write(key),
            Revoked::Member(node) => (2_u64, *node).write(key),
            Revoked::IssuersBefore(history) => (3_u64, history.0).write(key),
            Revoked::AccessKey(id, salt) => (4_u64, id.as_str().to_owned(), *salt).write(key),
            Revoked::Rights { directory, principal, rights, time } => {
                (5_u64, (*directory, principal.clone(), u64::from(rights.0), *time)).write(key);
            }
        }
    }

    fn read(key: &mut &[u8]) -> Option<Revoked> {
        match u64::read(key)? {
            0 => String::from_utf8(NameBytes::read(key)?.to_vec()).ok().map(Revoked::User),
            1 => Some(Revoked::Key(KeyId(u128::read(key)?.to_be_bytes()))),
            2 => NodeId::read(key).map(Revoked::Member),
            3 => Some(Revoked::IssuersBefore(History(u64::read(key)?))),
            4 => Some(Revoked::AccessKey(String::read(key)?.try_into().ok()?, u64::read(key)?)),
            5 => {
                let (directory, principal, rights, time) = <(InodeId, Principal, u64, ClusterTime)>::read(key)?;
                Some(Revoked::Rights { directory, principal, rights: Rights(rights.try_into().ok()?), time })
            }
            _ => None,
        }
    }
}

/// Implements [`Key`] for a type that is stored as another one.
macro_rules! stored_as {
    ($($own:ty: $stored:ty, $to:expr, $from:expr;)+) => {$(
        impl Key for $own {
            fn write(&self, key: &mut Vec<u8>) {
                let to: fn(&$own) -> $stored = $to;
                to(self).write(key);
            }

            fn read(key: &mut &[u8]) -> Option<$own> {
                let from: fn($stored) -> Option<$own> = $from;
                from(<$stored>::read(key)?)
            }
        }
    )+};
}

macro_rules! ids {
    ($($id:ident($stored:ty)),+) => {
        stored_as! { $($id: $stored, |id| id.0, |number| Some($id(number));)+ }
    };
}

ids!(BlobNumber(u64), InodeId(u64), NodeId(u64), LeadershipId(u64), ClusterTime(u64), GroupIndex(u32));
ids!(CommitNumber(u64), MultipartId(u64), RequestId(u128), SessionId(u64), UploadNonce(u128));

stored_as! {
    KeyId: u128, |key| u128::from_be_bytes(key.0), |number| Some(KeyId(number.to_be_bytes()));
    u32: u64, |number| (*number).into(), |number| number.try_into().ok();
    String: NameBytes, |text| text.into(), |bytes| String::from_utf8(bytes.to_vec()).ok();
    bool: u64, |flag| (*flag).into(), |number| (number <= 1).then_some(number == 1);
    Reverse<u64>: u64, |number| !number.0, |number| Some(Reverse(!number));
    Reverse<InodeId>: u64, |inode| !inode.0.0, |number| Some(Reverse(InodeId(!number)));
    Reverse<BlobNumber>: u64, |blob| !blob.0.0, |number| Some(Reverse(BlobNumber(!number)));
    Reverse<CommitNumber>: u64, |commit| !commit.0.0, |number| Some(Reverse(CommitNumber(!number)));
}

macro_rules! tuples {
    ($(($($part:ident $position:tt),*))+) => {$(
        #[allow(unused_variables, reason = "the empty tuple has no parts")]
        impl<$($part: Key),*> Key for ($($part,)*) {
            fn write(&self, key: &mut Vec<u8>) {
                $(self.$position.write(key);)*
            }

            fn read(key: &mut &[u8]) -> Option<Self> {
                Some(($($part::read(key)?,)*))
            }
        }
    )+};
}

tuples! { () (A 0, B 1) (A 0, B 1, C 2) (A 0, B 1, C 2, D 3) }
