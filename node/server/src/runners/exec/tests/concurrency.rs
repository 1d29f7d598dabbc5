//! Programs that handle several events at the same time.

use evener_api::internal::Timing;
use evener_core::processor::blame::Attempted;

use super::*;

fn concurrent(command: &str, concurrency: usize) -> ExecRunner {
    ExecRunner::new("mail", command, "n1", Settings { concurrency, ..Settings::default() })
}

/// Returns a delivery with this deadline, and what records how it fails.
fn timed(data: &str, allowed: Option<Duration>) -> (Delivery, Timing) {
    let timing = Timing::new(allowed);
    (Delivery { timing: timing.clone(), ..delivery(3, data) }, timing)
}

fn is_lost(timing: &Timing) -> bool {
    let mut call = Attempted::default();
    timing.describe(&mut call);
    call.is_lost
}

fn has_failed(verdict: &Verdict, why: &str) -> bool {
    matches!(verdict, Verdict::Retry { cause, .. } if cause.contains(why))
}

/// A program that never answers events that contain `slow`, and answers all others.
const SKIPS_SLOW: &str = r#"n=0; while read -r line; do n=$((n+1)); case "$line" in *slow*) continue;; esac;
    echo "{\"delivery\":$n,\"ok\":true}"; done"#;

#[test]
fn only_a_program_with_concurrency_gets_overlapping_calls() {
    let of = |runner: ExecRunner| (runner.capacity().overlap(true), runner.grouping());
    assert_eq!(of(program("cat")), (1, Grouping::Piped(ROW_MAX)));
    assert_eq!(of(concurrent("cat", 4)), (4, Grouping::Single));
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux, for FIONREAD on the writing end of a pipe")]
async fn a_program_answers_in_any_order_and_fails_the_events_that_it_had_read() {
    let command = r#"read -r a; case "$a" in *unread*) echo '{"delivery":1,"ok":true}'; exit;; esac
        read -r b; read -r c
        for n in 3 1 2; do echo "{\"delivery\":$n,\"error\":\"$n\"}"; done
        read -r d; read -r e; read -r f; echo '{"delivery":5,"ok":true}'; exit 3"#;
    let runner = concurrent(command, 4);
    let verdicts = join_all((0..3).map(|_| runner.run(delivery(3, "1")))).await;
    assert_eq!(verdicts, ["1", "2", "3"].map(Verdict::retry));
    // It reads three of the next four events, and answers the second. A fresh program gets the fourth.
    let calls = ["1", "2", "3", r#""unread""#].map(|data| timed(data, None));
    let verdicts = join_all(calls.iter().map(|(delivery, _)| runner.run(delivery.clone()))).await;
    assert!(has_failed(&verdicts[0], "exit status: 3") && has_failed(&verdicts[2], "exit status: 3"), "{verdicts:?}");
    assert_eq!([&verdicts[1], &verdicts[3]], [&Verdict::Handled; 2]);
    assert_eq!(calls.map(|(_, timing)| is_lost(&timing)), [true, false, true, false]);
}

#[tokio::test]
async fn a_slow_call_delays_no_other_and_only_retries_go_to_other_programs() {
    let runner = concurrent(SKIPS_SLOW, 2);
    let mut slow = runner.run(delivery(3, r#""slow""#));
    assert!(futures::poll!(&mut slow).is_pending());
    for _ in 0..5 {
        assert_eq!(runner.run(delivery(3, "1")).await, Verdict::Handled);
        assert_eq!(runner.run(Delivery { is_parked: true, lent: false, ..set_aside(3, "1") }).await, Verdict::Handled);
    }
    assert_eq!(runner.0.started.load(Relaxed), 1);
    assert_eq!(runner.run(set_aside(3, "1")).await, Verdict::Handled);
    assert_eq!(runner.0.started.load(Relaxed), 2);
    assert!(futures::poll!(&mut slow).is_pending());
}

#[tokio::test]
async fn each_delivery_has_its_own_deadline() {
    let command = r#"read -r a; read -r b; read -r c; echo '{"delivery":1,"extend_ms":7200000}'
        echo '{"delivery":3,"ok":true}'; sleep 100000"#;
    let runner = concurrent(command, 3);
    let calls = [60, 600].map(|seconds| timed("1", Some(Duration::from_secs(seconds))));
    let mut both = Box::pin(join_all(calls.iter().map(|(delivery, _)| runner.run(delivery.clone()))));
    assert!(futures::poll!(&mut both).is_pending());
    assert_eq!(runner.run(delivery(3, "1")).await, Verdict::Handled);
    tokio::time::pause();
    let verdicts = both.await;
    assert!(verdicts.iter().all(|verdict| has_failed(verdict, "did not answer within 600s")), "{verdicts:?}");
    assert!(calls.iter().all(|(_, timing)| is_lost(timing)));
}

#[tokio::test]
async fn a_cancelled_delivery_kills_the_program_and_the_others_are_lost() {
    let runner = concurrent(SKIPS_SLOW, 3);
    let (bystander, timing) = timed(r#""slow""#, None);
    let (mut cancelled, mut bystander) = (runner.run(delivery(3, r#""slow""#)), runner.run(bystander));
    assert!(futures::poll!(&mut cancelled).is_pending() && futures::poll!(&mut bystander).is_pending());
    assert_eq!(runner.run(delivery(3, "1")).await, Verdict::Handled);
    drop(cancelled);
    assert!(has_failed(&bystander.await, "was cancelled") && is_lost(&timing));
    assert_eq!(runner.run(delivery(3, "1")).await, Verdict::Handled);
    assert_eq!(runner.0.started.load(Relaxed), 2);
}

#[tokio::test]
async fn p10_a_program_that_is_never_idle_makes_room() {
    let command = r#"n=0; while read -r a; do n=$((n+1)); sleep 0.1; echo "{\"delivery\":$n,\"ok\":true}"; done"#;
    let settings = Settings { concurrency: 2, idle_wait: Duration::from_secs(3_600), ..Settings::default() };
    let runner = ExecRunner::within(ProgramLimit::new(1), "mail", command, "n1", settings);
    let busy = async || while runner.run(delivery(3, "1")).await == Verdict::Handled {};
    tokio::select! {
        biased;
        () = busy() => panic!("a call has failed"),
        () = busy() => panic!("a call has failed"),
        verdict = runner.run(delivery(4, "1")) => assert_eq!(verdict, Verdict::Handled),
    }
}
