//! Code that the commands share: common arguments, the runtime, the client and exit codes.

pub mod allocator;
pub mod bandwidth;
pub mod build;
pub mod change;
pub mod client_file;
pub mod confirmation;
pub mod connect;
pub mod deletion;
pub mod descent;
pub mod exit;
pub mod home;
pub mod machine_options;
pub mod many_files;
pub mod name_argument;
pub mod operands;
pub mod own_client_file;
pub mod pasted_invitation;
pub mod preservation;
pub mod remote_path;
pub mod runtime;
pub mod withdrawal;
