//! The verdict depends on what has happened, not on the words that describe it.

use std::time::Duration;

use evener_api::internal::Blocker;
use evener_core::{command::SequenceLease, effects::checkpoint::ClaimError, processor::replay::ResetTo};
use tokio::time::Instant;

use super::*;
use crate::api::{Ask, Explain, GetHealth};

async fn advises_a_reset(engine: &Engine) -> bool {
    GetHealth::default().send(engine).await.unwrap().findings.iter().any(|it| it.code == "token-beyond-head")
}

async fn stalled(cause: String) -> (Engine, Epoch) {
    let engine = alone().await;
    change(&engine, create(r#"{"name":"p","exec":"cat","segments":1,"on_error":"stop"}"#)).await.unwrap();
    own_all(&engine).await;
    fill(&engine, 0..1).await;
    let (segment, epoch) = (SegmentId(0), Epoch(processor(&engine, "p").await.segments[0].epoch));
    let failure = Failure { attempt: 1, cause, wait_ms: 60_000, random: 0, weight: Weight::Counts };
    let stall = DeadLetterMove::Stall { segment, epoch, position: Position(0), failure, unable: false };
    progress(&engine, vec![], vec![stall]).await;
    (engine, epoch)
}

#[tokio::test]
async fn the_stall_of_a_token_beyond_the_head_needs_no_report_of_its_owner() {
    let error = ClaimError::BeyondHead { next: Position(7), head: Position(3), cluster: Default::default() };
    assert!(advises_a_reset(&stalled(error.to_string()).await.0).await);
}

#[tokio::test]
async fn a_cause_that_quotes_a_message_does_not_choose_the_finding() {
    let (engine, epoch) = stalled("the other system says: token beyond head: 7 > 3".into()).await;
    assert!(!advises_a_reset(&engine).await);
    engine.board().set_blockers("p", vec![(epoch.0, Blocker::TokenBeyondHead)]);
    assert!(advises_a_reset(&engine).await);
}

#[tokio::test]
async fn a_processor_that_stands_still_is_late_although_a_reset_is_pending() {
    for (passed, to) in [(0, ResetTo::Head), (0, ResetTo::At(Position(1))), (3, ResetTo::Beginning)] {
        let engine = alone().await;
        fill(&engine, 0..3).await;
        let definition = format!(r#"{{"name":"p","exec":"cat","segments":1,"start":{{"position":{passed}}}}}"#);
        change(&engine, create(&definition)).await.unwrap();
        own_all(&engine).await;
        let change = To::Reset("p".into(), to, None);
        let reset = Operate { operation: Uuid::from_u128(7), principal: None, reason: None, change };
        propose(&engine, Command::Operate(reset)).await;
        assert_eq!(engine.cluster().state().resets.len(), 1, "its owner never drains it");
        let long_ago = Instant::now().checked_sub(engine.monitor().settings.lag_max + Duration::from_secs(1));
        engine.monitor().stall_timer.measure(long_ago.unwrap(), &engine.cluster().state());
        let findings = GetHealth::default().send(&engine).await.unwrap().findings;
        assert!(findings.iter().any(|it| it.code == "segments-lagging"), "{to:?}: {findings:?}");
    }
}

#[tokio::test]
async fn a_parked_event_keeps_its_age_when_it_fails() {
    let engine = alone().await;
    change(&engine, create(r#"{"name":"p","exec":"cat"}"#)).await.unwrap();
    own_all(&engine).await;
    fill(&engine, 0..1).await;
    let (sequence, position) = (SequenceKey { component: ComponentId(0), name: "s".into() }, Position(0));
    let stored = engine.cluster().state().processor("p").unwrap().clone();
    let (&segment, record) = stored.segment_of(sequence.hash()).unwrap();
    let epoch = record.claim.epoch;
    let passed =
        stored.segments.iter().map(|(&segment, it)| TokenMove { segment, epoch: it.claim.epoch, next: Position(1) });
    let park = DeadLetterMove::Queue { segment, epoch, sequence: sequence.clone(), position, kind: "t".into() };
    progress(&engine, passed.collect(), vec![park]).await;
    let long_ago = Instant::now().checked_sub(engine.monitor().settings.lag_max * 10);
    engine.monitor().stall_timer.measure(long_ago.unwrap(), &engine.cluster().state());

    let failure = Failure { attempt: 1, cause: "no".into(), wait_ms: 60_000, random: 0, weight: Weight::Counts };
    let lease = SequenceLease::Claim(segment, epoch);
    progress(&engine, vec![], vec![DeadLetterMove::Failed { lease, sequence, position, failure }]).await;
    engine.monitor().stall_timer.measure(Instant::now(), &engine.cluster().state());
    let findings = GetHealth::default().send(&engine).await.unwrap().findings;
    assert!(findings.iter().any(|it| it.code == "sequences-failing"), "{findings:?}");
}

#[tokio::test]
async fn p10_why_names_the_events_of_up_to_sixteen_stopped_segments() {
    let engine = alone().await;
    change(&engine, create(r#"{"name":"p","exec":"cat","segments":32,"on_error":"stop"}"#)).await.unwrap();
    own_all(&engine).await;
    fill(&engine, 0..18).await;
    let segments = processor(&engine, "p").await.segments;
    let stalls = segments.iter().zip(0..18).map(|(segment, position)| DeadLetterMove::Stall {
        segment: SegmentId(segment.id),
        epoch: Epoch(segment.epoch),
        position: Position(position),
        failure: Failure { attempt: 1, cause: "no".into(), wait_ms: 60_000, random: 0, weight: Weight::Counts },
        unable: false,
    });
    progress(&engine, vec![], stalls.collect()).await;
    let mut why = Explain::default();
    why.name = "p".into();
    let all = engine.get(why).await.unwrap();
    for (nth, explanation) in all[..16].iter().enumerate() {
        let skip = format!("evener processor skip-event p --segment {nth} --position {nth}");
        assert_eq!(explanation.last_resort, Some(skip));
    }
    assert_eq!((&all[16].segments[..], &all[16].last_resort), (&[16, 17][..], &None));
}
