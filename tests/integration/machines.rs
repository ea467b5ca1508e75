//! Tests clusters that machines and users join by invitation.

mod disks;
mod joining;
