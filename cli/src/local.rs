//! Local input and output: the standard streams of this process.

pub mod standard_stream;
