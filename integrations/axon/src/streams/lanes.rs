//! The segments that are open on one client, as a state machine without I/O.
//!
//! An event is answered only when the client has acknowledged it, or has confirmed that its segment is closed. Until
//! then its handler may run, and the node gives its sequence to no other client under the same epoch.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use crate::proto::streams::{OpenSegment, PersistentStreamEvent, StreamSignal, stream_signal::Type};

/// The position with which a client confirms that a segment is closed.
const CLOSED: i64 = -45;
/// How long a client may take for that. One that repeats a failing event notices the close after up to a minute.
const CLOSE_WAIT: Duration = Duration::from_secs(65);

/// What follows from an input.
#[derive(Debug, PartialEq)]
pub(super) enum Effect {
    Send(Box<StreamSignal>),
    /// The event of this task was handled, or has failed.
    Answer(u64, Result<(), String>),
    /// The event of this task follows one that was not handled.
    Leave(u64),
    /// The client is closing its stream.
    Stop,
}

/// See the [module](self).
#[derive(Default)]
pub(super) struct Lanes {
    pub effects: VecDeque<Effect>,
    assigned: BTreeSet<i32>,
    open: BTreeMap<i32, Lane>,
    /// The segments that were closed without events, and until when their confirmation is expected. The Java
    /// connector may omit it.
    unconfirmed: Vec<(i32, Instant)>,
    is_stopping: bool,
}

#[derive(Default)]
struct Lane {
    permits: u64,
    /// The tasks that wait for permits, or for the segment to be open again.
    waiting: VecDeque<(u64, PersistentStreamEvent)>,
    /// The tasks that the client has, with their positions.
    sent: VecDeque<(u64, i64)>,
    /// Why it is being closed, and until when the client may confirm that.
    closing: Option<(String, Instant)>,
}

impl Lanes {
    pub(super) fn assign(&mut self, segments: BTreeSet<i32>) {
        let changed = Vec::from_iter(self.assigned.symmetric_difference(&segments).copied());
        self.assigned = segments;
        changed.into_iter().for_each(|segment| self.advance(segment));
    }

    pub(super) fn deliver(&mut self, segment: i32, number: u64, event: PersistentStreamEvent) {
        if self.is_stopping {
            return self.fail([number], "the application has closed the stream");
        }
        self.lane(segment).waiting.push_back((number, event));
        self.advance(segment);
    }

    pub(super) fn grant(&mut self, segment: i32, permits: i32) {
        if let Some(lane) = self.open.get_mut(&segment) {
            lane.permits = lane.permits.saturating_add(permits.try_into().unwrap_or(0));
            self.advance(segment);
        }
    }

    pub(super) fn acknowledge(&mut self, segment: i32, position: i64) {
        if position == CLOSED {
            return self.confirm_close(segment);
        }
        let Some(Lane { sent, .. }) = self.open.get_mut(&segment) else { return };
        // Positions rise, unless an operator lets the processor set events aside.
        let exact = sent.iter().position(|(_, at)| *at == position).map(|nth| nth + 1);
        let count = exact.unwrap_or_else(|| sent.iter().take_while(|(_, at)| *at < position).count());
        self.effects.extend(sent.drain(..count).map(|(number, _)| Effect::Answer(number, Ok(()))));
        self.advance(segment);
    }

    /// Ends a task early.
    pub(super) fn cancel(&mut self, number: u64) {
        const WHY: &str = "the application has not acknowledged the event; see its log";
        let has =
            |lane: &Lane| lane.waiting.iter().any(|it| it.0 == number) || lane.sent.iter().any(|it| it.0 == number);
        if let Some(segment) = self.open.iter().find(|(_, lane)| has(lane)).map(|(segment, _)| *segment) {
            self.close(segment, WHY);
        }
    }

    /// Fails the events of a segment, once the client no longer handles them.
    pub(super) fn close(&mut self, segment: i32, why: &str) {
        let Some(lane) = self.open.get_mut(&segment) else { return };
        let waiting = Vec::from_iter(lane.waiting.drain(..).map(|(number, _)| number));
        if lane.sent.is_empty() {
            return self.fail(waiting, why);
        }
        self.effects.extend(waiting.into_iter().map(Effect::Leave));
        if lane.closing.is_none() {
            lane.closing = Some((why.into(), Instant::now() + CLOSE_WAIT));
            self.send(segment, Type::Closed(true));
        }
    }

    /// Returns whether the client may be handling an event.
    pub(super) fn is_busy(&self) -> bool {
        self.open.values().any(|lane| !lane.sent.is_empty())
    }

    /// Returns the time at which the client is given up, unless it confirms a close before.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.open.values().filter_map(|lane| Some(lane.closing.as_ref()?.1)).min()
    }

    fn confirm_close(&mut self, segment: i32) {
        self.unconfirmed.retain(|(_, until)| *until > Instant::now());
        if let Some(nth) = self.unconfirmed.iter().position(|(closed, _)| *closed == segment) {
            self.unconfirmed.remove(nth);
            return;
        }
        let Some(Lane { waiting, sent, closing, .. }) = self.open.remove(&segment) else { return };
        let sent = sent.into_iter().map(|(number, _)| number);
        if let Some((why, _)) = closing {
            self.fail(sent, &why);
            waiting.into_iter().for_each(|(number, event)| self.deliver(segment, number, event));
            return self.advance(segment);
        }
        if !std::mem::replace(&mut self.is_stopping, true) {
            self.effects.push_back(Effect::Stop);
        }
        self.fail(sent.chain(waiting.into_iter().map(|it| it.0)), "the application has closed the stream");
    }

    /// Sends what a segment may get, and opens or closes it according to its assignment.
    fn advance(&mut self, segment: i32) {
        let is_assigned = self.assigned.contains(&segment);
        // A client that is stopping closes its segments itself.
        if self.is_stopping || !is_assigned && !self.open.contains_key(&segment) || self.lane(segment).closing.is_some()
        {
            return;
        }
        while let lane = self.lane(segment)
            && lane.permits > 0
            && let Some((number, event)) = lane.waiting.pop_front()
        {
            lane.permits -= 1;
            lane.sent.push_back((number, event.event.as_ref().map_or(0, |event| event.token)));
            self.send(segment, Type::Event(event));
        }
        let lane = self.lane(segment);
        if !is_assigned && lane.sent.is_empty() && lane.waiting.is_empty() {
            self.open.remove(&segment);
            self.unconfirmed.retain(|(_, until)| *until > Instant::now());
            self.unconfirmed.push((segment, Instant::now() + CLOSE_WAIT));
            self.send(segment, Type::Closed(true));
        }
    }

    fn lane(&mut self, segment: i32) -> &mut Lane {
        if !self.open.contains_key(&segment) {
            self.send(segment, Type::Open(OpenSegment {}));
        }
        self.open.entry(segment).or_default()
    }

    fn send(&mut self, segment: i32, signal: Type) {
        self.effects.push_back(Effect::Send(Box::new(StreamSignal { segment, r#type: Some(signal) })));
    }

    /// Fails the first of these tasks, and leaves the others.
    fn fail(&mut self, numbers: impl IntoIterator<Item = u64>, why: &str) {
        let mut numbers = numbers.into_iter();
        self.effects.extend(numbers.next().map(|first| Effect::Answer(first, Err(why.into()))));
        self.effects.extend(numbers.map(Effect::Leave));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::event::EventWithToken;

    /// Returns lanes whose segment 0 has two permits, and the tasks 1 to 3 at the positions 10 to 30.
    fn busy() -> Lanes {
        let mut lanes = Lanes::default();
        lanes.assign([0].into());
        for number in 1..=3 {
            let event = Some(EventWithToken { token: 10 * number, event: None });
            lanes.deliver(0, number.cast_unsigned(), PersistentStreamEvent { event, replay: false });
        }
        lanes.grant(0, 2);
        assert_eq!(taken(&mut lanes), "open event event");
        lanes
    }

    fn taken(lanes: &mut Lanes) -> String {
        let word = |effect| match effect {
            Effect::Send(signal) => match signal.r#type {
                Some(Type::Open(_)) => "open".into(),
                Some(Type::Event(_)) => "event".into(),
                _ => "closed".into(),
            },
            Effect::Answer(number, Ok(())) => format!("handled-{number}"),
            Effect::Answer(number, Err(_)) => format!("failed-{number}"),
            Effect::Leave(number) => format!("left-{number}"),
            Effect::Stop => "stop".into(),
        };
        Vec::from_iter(lanes.effects.drain(..).map(word)).join(" ")
    }

    #[tokio::test]
    async fn a_segment_that_moves_is_closed_after_its_last_event() {
        let mut lanes = busy();
        lanes.assign([].into());
        lanes.acknowledge(0, 20);
        lanes.grant(0, 5);
        assert_eq!(taken(&mut lanes), "handled-1 handled-2 event");
        lanes.acknowledge(0, 30);
        lanes.assign([0].into());
        lanes.acknowledge(0, CLOSED);
        assert_eq!(taken(&mut lanes), "handled-3 closed open");
    }

    #[tokio::test]
    async fn p5_a_cancelled_event_is_answered_only_when_its_handler_has_ended() {
        let mut lanes = busy();
        (1..=3).for_each(|number| lanes.cancel(number));
        assert_eq!((&*taken(&mut lanes), lanes.deadline().is_some()), ("left-3 closed", true));
        lanes.acknowledge(0, 10);
        lanes.acknowledge(0, CLOSED);
        assert_eq!((&*taken(&mut lanes), lanes.deadline()), ("handled-1 failed-2 open", None));
    }

    #[tokio::test]
    async fn a_client_that_closes_a_segment_gets_nothing_more() {
        let mut lanes = busy();
        lanes.acknowledge(0, CLOSED);
        lanes.deliver(0, 4, PersistentStreamEvent::default());
        assert_eq!(taken(&mut lanes), "stop failed-1 left-2 left-3 failed-4");
    }
}
