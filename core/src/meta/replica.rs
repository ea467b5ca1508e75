//! What repair, the inventories of storage nodes and operators need to know about copies.

pub mod coding;
pub mod copies;
pub mod copy_count;
pub mod group_facts;
pub mod inventory;
pub mod receipt;
pub mod surplus;
