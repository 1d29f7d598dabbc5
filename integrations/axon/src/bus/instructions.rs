//! The processing instructions of a command or a query.

use std::time::Duration;

use crate::proto::{ProcessingInstruction, ProcessingKey, meta_data_value::Data};

/// How long a request without a timeout of its own waits for its response.
const RESPONSE_WAIT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) struct Instructions<'a>(pub &'a [ProcessingInstruction]);

impl<'a> Instructions<'a> {
    pub(super) fn routing_key(self) -> Option<&'a str> {
        if let Data::TextValue(key) = self.get(ProcessingKey::RoutingKey)? { Some(key) } else { None }
    }

    pub(super) fn priority(self) -> i64 {
        self.number(ProcessingKey::Priority).unwrap_or(0)
    }

    pub(super) fn timeout(self) -> Duration {
        let millis = self.number(ProcessingKey::Timeout).filter(|millis| *millis > 0);
        millis.map_or(RESPONSE_WAIT, |millis| Duration::from_millis(millis.min(u32::MAX.into()).unsigned_abs()))
    }

    /// Returns how many results a scatter-gather query wants; `None` for other queries.
    pub(super) fn results(self) -> Option<u64> {
        let wanted = self.number(ProcessingKey::NrOfResults).filter(|wanted| !matches!(wanted, 0 | 1))?;
        Some(u64::try_from(wanted).unwrap_or(u64::MAX))
    }

    pub(super) fn is_streaming(self) -> bool {
        self.get(ProcessingKey::ClientSupportsStreaming) == Some(&Data::BooleanValue(true))
    }

    fn number(self, key: ProcessingKey) -> Option<i64> {
        if let Data::NumberValue(number) = self.get(key)? { Some(*number) } else { None }
    }

    fn get(self, key: ProcessingKey) -> Option<&'a Data> {
        self.0.iter().find(|it| it.key == i32::from(key))?.value.as_ref()?.data.as_ref()
    }
}
