//! A step that measures a conversion to erasure coding.

use super::{Stage, eventually, require};
use dfs_client::report::ErasureReport;
use dfs_core::operator::ConversionEstimate;
use dfs_core::placement::erasure::CodingTotals;
use dfs_core::settings::SettingKey::ErasureAfterMs;
use std::time::Duration;
use tokio::time::Instant;

/// Makes all waiting data due for erasure coding, and measures its conversion.
///
/// All parity must be computed within `encoding_time_max`. The whole conversion must take as
/// long as `erasure status` has estimated, within a factor of two. So must the encoding alone,
/// because the wait for a backup would hide any error in a conversion this small.
pub async fn expect_timely_conversion(stage: &Stage<'_>, encoding_time_max: Duration) {
    let measurement = async {
        let admin = stage.observer().admin();
        let survey = admin.survey_coding().await?;
        let settings = admin.settings().await?;
        let nodes = admin.nodes().await?.storage;
        let report = ErasureReport::new(&survey, &settings, &nodes, &stage.summary().await?);
        let estimate = Duration::from_millis(report.eta_ms.unwrap_or(0));
        let encoding_estimate = ConversionEstimate::new(&survey, nodes.len() as u64, &settings)
            .unwrap_or_default()
            .encoding;
        require(report.waiting_bytes > 0, || format!("no data waits: {report:?}"))?;

        stage.change_settings(&[(ErasureAfterMs, 0)]).await;
        let start = Instant::now();
        let has_all_data = async |bytes: fn(CodingTotals) -> u64| {
            let totals = (stage.summary().await.ok()?.coding)?;
            (bytes(totals) >= report.waiting_bytes).then(|| start.elapsed())
        };

        let encoded_bytes = |totals: CodingTotals| totals.building_bytes + totals.coded_bytes;
        let encoding_time = eventually(async || has_all_data(encoded_bytes).await).await?;
        let time = eventually(async || has_all_data(|totals| totals.coded_bytes).await).await?;
        tracing::info!(?encoding_time, ?time, ?estimate, "measured a conversion");

        require(encoding_time <= encoding_time_max, || {
            format!("computing the parity took {encoding_time:?}")
        })?;
        require((encoding_estimate / 2..=encoding_estimate * 2).contains(&encoding_time), || {
            format!("encoding took {encoding_time:?} instead of {encoding_estimate:?}")
        })?;
        require((estimate / 2..=estimate * 2).contains(&time), || {
            format!("the conversion took {time:?}, and the estimate was {estimate:?}")
        })
    };

    stage.step("the conversion keeps to its budget and its estimate", measurement).await;
}
