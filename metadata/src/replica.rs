//! Replica bookkeeping and queries for repair, storage node inventories and operators.

pub mod assessment;
pub mod census;
pub mod coding;
pub mod copies;
pub mod copy_count;
pub mod found_parity;
pub mod group_facts;
pub mod inventory;
pub mod receipt;
pub mod search;
pub mod surplus;
