//! The payloads that SDKs have put into external storage. The history holds only references to them, with their sizes.

use alloc::string::{String, ToString};
use core::iter::Sum;

use prost::Message;
use proto::{
    limits::for_each_part,
    temporal::api::{
        common::v1::{Payload, payload::ExternalPayloadDetails},
        history::v1::History,
    },
};

use crate::{
    history::HistoryBatch,
    search::{Type, value::typed_payload},
};

/// The totals of a range of events.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct ExternalPayloads {
    /// How many payloads there are.
    pub count: i64,
    /// The sum of their sizes.
    pub bytes: i64,
}

impl ExternalPayloads {
    /// Adds the payloads of a batch.
    pub(crate) fn add(&mut self, batch: &HistoryBatch) {
        for_each_part::<History, ExternalPayloadDetails>(batch.bytes(), |encoded| {
            let size = ExternalPayloadDetails::decode(encoded).map_or(0, |details| details.size_bytes);
            self.count += 1;
            self.bytes = self.bytes.saturating_add(size);
        });
    }

    /// The search attributes of a closed run. A run without external payloads has neither.
    pub(in crate::workflow) fn search_attributes(self) -> impl Iterator<Item = (String, Payload)> {
        let totals = [("TemporalExternalPayloadCount", self.count), ("TemporalExternalPayloadSizeBytes", self.bytes)];
        let totals = if self.count == 0 { None } else { Some(totals) };
        totals.into_iter().flatten().map(|(name, total)| (name.into(), typed_payload(Type::Int, total.to_string())))
    }
}

impl<'a> Sum<&'a HistoryBatch> for ExternalPayloads {
    fn sum<I: Iterator<Item = &'a HistoryBatch>>(batches: I) -> Self {
        let mut totals = Self::default();
        batches.for_each(|batch| totals.add(batch));
        totals
    }
}
