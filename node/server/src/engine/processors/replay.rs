//! The displayed progress of a replay.

use evener_core::{
    common::Timestamp,
    processor::{
        Processor,
        replay::{self, ReplayPhase},
    },
};

use crate::{api::Replay, engine::local::pace::Pace, text::describe::time_text};

/// Returns the status of a processor's latest replay, if it ever had one.
pub(in crate::engine) fn status(processor: &Processor, now: Timestamp, pace: Option<Pace>) -> Option<Replay> {
    let replay = processor.replay.as_ref()?;
    let replay::Replay { context, started, from, until, phase, .. } = replay;
    // A promotion records the progress of the replaced version as the end, and the new version may be further.
    let until = until.max(from);
    // A part of a token that has finished its replay counts as being at the end of the replay.
    let places = processor.segments.values().flat_map(|record| record.token.items());
    let place =
        |item: &evener_core::segment::token::Item| if item.replay_until > item.next { item.next } else { *until };
    let position = match phase {
        ReplayPhase::Surveying | ReplayPhase::Preparing => *from,
        ReplayPhase::Running => places.map(place).min().unwrap_or(*until).max(*from),
        ReplayPhase::Ending | ReplayPhase::Ended => *until,
    };
    // In its first seconds, its pace is that since it began.
    let since_begun = || (position.0 - from.0) as f64 / now.since(*started).as_secs_f64().max(0.001);
    let rate = pace.map_or_else(since_begun, |pace| pace.passed);
    let running = *phase == ReplayPhase::Running;
    let left = until.0.saturating_sub(position.0) as f64;
    Some(Replay {
        phase: word(*phase).to_owned(),
        from: from.0,
        until: until.0,
        position: position.0,
        started: time_text(*started),
        events_per_second: running.then_some(rate),
        eta_seconds: (running && rate > 0.0).then(|| left / rate),
        context: context.as_deref().and_then(|json| serde_json::from_str(json).ok()),
    })
}

const fn word(phase: ReplayPhase) -> &'static str {
    match phase {
        ReplayPhase::Surveying | ReplayPhase::Preparing => "preparing",
        ReplayPhase::Running => "running",
        ReplayPhase::Ending => "ending",
        ReplayPhase::Ended => "ended",
    }
}

#[cfg(test)]
mod tests {
    use evener_core::common::Position;

    use super::*;
    use crate::engine::tests::{alone, change, create};

    #[tokio::test]
    async fn a_version_that_was_ahead_at_its_promotion_shows_an_empty_replay() {
        let engine = alone().await;
        change(&engine, create(r#"{"name":"p","exec":"cat"}"#)).await.unwrap();
        let mut processor = engine.cluster().state().processor("p").unwrap().clone();
        processor.replay = Some(replay::Replay {
            context: None,
            started: Timestamp(0),
            from: Position(9),
            until: Position(4),
            phase: ReplayPhase::Ended,
            dropped: Default::default(),
            committed: Default::default(),
            as_new: false,
        });
        let shown = status(&processor, Timestamp(1), None).unwrap();
        assert_eq!((shown.from, shown.position, shown.until), (9, 9, 9));
    }
}
