//! What an operator's commands decide from the cluster's replies.

mod conversion_estimate;
pub mod descent;
pub mod survey;

pub use conversion_estimate::{ConversionEstimate, conversion_traffic};
