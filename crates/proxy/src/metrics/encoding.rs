//! Writes series in the classic text format, which the broker's part of the answer has.
//!
//! In that format, the description of a counter has the name of its samples. `encode_counter` would add
//! `_total` only to the samples, so counters get their full name and are written like gauges.

use std::fmt;

use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue, EncodeLabelSet};
use prometheus_client::metrics::MetricType;

/// The label beyond a limit. No topic and no login can have this name.
pub(super) const OTHER: &str = "*";

/// A name and its help text. The name of a counter ends with `_total`.
pub(super) struct Series(pub(super) &'static str, pub(super) &'static str);

impl Series {
    fn kind(&self) -> MetricType {
        if self.0.ends_with("_total") {
            MetricType::Counter
        } else {
            MetricType::Gauge
        }
    }

    pub(super) fn single(&self, encoder: &mut DescriptorEncoder, value: u64) -> fmt::Result {
        let mut series = encoder.encode_descriptor(self.0, self.1, None, self.kind())?;
        series.encode_gauge(&value)
    }

    pub(super) fn labelled(
        &self,
        encoder: &mut DescriptorEncoder,
        rows: impl Iterator<Item = (impl EncodeLabelSet, impl EncodeGaugeValue)>,
    ) -> fmt::Result {
        let mut series = encoder.encode_descriptor(self.0, self.1, None, self.kind())?;
        for (labels, value) in rows {
            series.encode_family(&labels)?.encode_gauge(&value)?;
        }
        Ok(())
    }
}
