//! One case always fails, another one three times: the others are not affected.

use std::{collections::BTreeMap, path::Path, time::Duration};

use evener_core::{
    backoff::Backoff,
    common::{Limits, hash},
};
use evener_tests::{
    receipt,
    test_cluster::{Handled, TIMEOUT, TestCluster, balanced_over, handled_events, now_us, pause},
};

use super::{EVENER, LONG_LEASE, RECORD};

const ALWAYS: &str = receipt::LONGEST_CASE;

/// Returns the number of attempts, by the default schedule; `EVENER_ATTEMPTS=10` for all of it, which takes four
/// minutes.
fn attempts() -> u32 {
    std::env::var("EVENER_ATTEMPTS").ok().and_then(|attempts| attempts.parse().ok()).unwrap_or(5)
}

/// Returns the shortest and the longest wait after an attempt, by its jitter.
fn wait(attempt: u32) -> (Duration, Duration) {
    let backoff = Backoff::default();
    (backoff.wait(attempt, u16::MAX), backoff.wait(attempt, 0))
}

#[tokio::test(flavor = "multi_thread")]
async fn p6_a_failing_case_delays_only_itself() {
    let input = tempfile::tempdir().unwrap();
    let path = receipt::write(input.path());
    let lines = receipt::lines(&path);
    let of = |case: &str| lines.iter().filter(|(of, _)| of == case).count();
    let (thrice_at, (thrice, _)) =
        lines.iter().enumerate().find(|(_, (case, _))| case != ALWAYS && of(case) >= 3).expect("a case of some events");
    let cluster = TestCluster::three_nodes(EVENER, &LONG_LEASE).await;
    let folder = cluster.new_folder("seen");
    std::fs::write(folder.join("fail-always"), ALWAYS).unwrap();
    std::fs::write(folder.join("fail-thrice"), thrice_at.to_string()).unwrap();
    let exec = format!("exec {RECORD} {}", folder.display());
    let last = attempts().to_string();
    let flags = ["--segments", "16", "--retry-attempts", &last];
    cluster.run_ok(&[&["processor", "create", "receipts", "--exec", &exec], &flags[..]].concat()).await;
    // The segments of the failing cases must not move while attempts are counted, even if their node is slow.
    for case in [ALWAYS, thrice] {
        let segment = (hash::sequence(case.as_bytes()) % 16).to_string();
        cluster.run_ok(&["processor", "move", "receipts", "--segment", &segment, "--node", "n1"]).await;
    }
    cluster.wait_for("receipts", "shared", |processor| balanced_over(processor, &cluster.running())).await;
    let (due, ()) = tokio::join!(due_until_dead(&cluster), handle_all(&cluster, &path));

    // The second is handled after its retries; the first waits for an operator, with all its later events.
    cluster
        .wait_for("receipts", "done but for one", |processor| {
            (processor.set_aside.sequences, processor.set_aside.dead) == (1, 1)
        })
        .await;
    let dead_letters = cluster.dead_letters("receipts").await;
    assert_eq!(dead_letters[0].sequence, ALWAYS);
    assert!(dead_letters[0].cause.contains("fails as configured"), "{}", dead_letters[0].cause);
    assert_eq!(dead_letters[0].letters.len(), of(ALWAYS), "its later events wait behind it");

    let all = handled_events(&folder);
    let done: Vec<&Handled> = all.iter().filter(|seen| seen.ok).collect();
    assert_eq!(done.len(), lines.len() - of(ALWAYS), "all other cases are done, each event once");
    let of_thrice: Vec<_> = done.iter().filter(|seen| seen.stream == *thrice).map(|seen| seen.position).collect();
    assert!(of_thrice.len() == of(thrice) && of_thrice.is_sorted(), "in order: {of_thrice:?}");
    let deliveries: Vec<_> = all.iter().filter(|seen| seen.position == thrice_at as u64).collect();
    assert_eq!(deliveries.iter().map(|seen| seen.attempt).collect::<Vec<_>>(), [1, 2, 3, 4]);
    assert_lent_after_own_attempts(&cluster, &deliveries).await;

    let deliveries: Vec<_> = all.iter().filter(|seen| seen.stream == ALWAYS).collect();
    assert!(deliveries.iter().map(|seen| seen.attempt).eq(1..=attempts()), "{deliveries:?}");
    let (last, earlier) = deliveries.split_last().unwrap();
    assert_lent_after_own_attempts(&cluster, earlier).await;
    assert_eq!(last.node, earlier[0].node, "the last attempt returns to the owner");
    assert_attempts_are_on_time(&deliveries, &due);

    std::fs::write(folder.join("fail-always"), "").unwrap();
    cluster.run_ok(&["dead-letter", "retry", "receipts", "--sequence", ALWAYS]).await;
    cluster.wait_for("receipts", "done with what is retried", |processor| processor.set_aside.letters == 0).await;
    let repaired: Vec<_> = handled_events(&folder)
        .into_iter()
        .filter(|seen| seen.ok && seen.stream == ALWAYS)
        .map(|seen| seen.position)
        .collect();
    assert_eq!(repaired.len(), of(ALWAYS));
    assert!(repaired.is_sorted(), "finished in order: {repaired:?}");
}

async fn handle_all(cluster: &TestCluster, path: &Path) {
    cluster.run_ok(&["import", &path.display().to_string()]).await;
    cluster.wait_passed("receipts").await;
}

#[derive(Debug)]
struct Retry {
    due_us: u64,
    /// When the test first saw that it was scheduled.
    seen_us: u64,
}

/// Returns the retries of the case by the number of attempts before them, once the case is dead.
async fn due_until_dead(cluster: &TestCluster) -> BTreeMap<u32, Retry> {
    let until = tokio::time::Instant::now() + TIMEOUT + (1..attempts()).map(|attempt| wait(attempt).1).sum();
    let mut due = BTreeMap::new();
    loop {
        let dead_letters = cluster.dead_letters("receipts").await;
        if let Some(dead_letter) = dead_letters.into_iter().find(|dead_letter| dead_letter.sequence == ALWAYS) {
            let Some(at) = dead_letter.retry_at else { return due };
            let at: jiff::Timestamp = at.parse().unwrap();
            let retry = Retry { due_us: u64::try_from(at.as_microsecond()).unwrap(), seen_us: now_us() };
            due.entry(dead_letter.letters[0].attempts).or_insert(retry);
        }
        assert!(tokio::time::Instant::now() < until, "the case is not dead: {due:?}");
        pause().await;
    }
}

/// Checks that each recorded wait is that of the schedule, and that no attempt is made before its wait ends.
fn assert_attempts_are_on_time(deliveries: &[&Handled], retries: &BTreeMap<u32, Retry>) {
    let mut delays = Vec::new();
    for pair in deliveries.windows(2) {
        let (attempt, at, again) = (pair[0].attempt, pair[0].at_us, pair[1].at_us);
        let retry = retries.get(&attempt).unwrap_or_else(|| panic!("no wait was recorded after attempt {attempt}"));
        let (least, most) = wait(attempt);
        // The wait began after the delivery, and before the test saw it.
        let left = |from| Duration::from_micros(retry.due_us.saturating_sub(from));
        assert!(least <= left(at) && left(retry.seen_us) <= most, "{retry:?} after attempt {attempt} at {at}");
        // The log counts in milliseconds.
        assert!(again + 1_000 > retry.due_us, "attempt {} is {} us early", attempt + 1, retry.due_us - again);
        delays.push(Duration::from_micros(again.saturating_sub(retry.due_us)));
    }
    // A busy machine delays some attempts, but a fault delays all of them.
    assert!(delays.iter().any(|delay| *delay < wait(1).0 / 2), "the attempts are late by {delays:?}");
}

/// Checks that the owner makes the first attempts, and that each later one is made by another node than the previous.
async fn assert_lent_after_own_attempts(cluster: &TestCluster, deliveries: &[&Handled]) {
    let processor = cluster.processor("receipts").await;
    let segment = processor.segments.iter().find(|segment| segment.id == deliveries[0].segment);
    let owner = cluster.process_id(segment.and_then(|segment| segment.owner.as_deref()).expect("it has an owner"));
    let (own, lent) = deliveries.split_at(Limits::DEFAULT.own_attempts as usize);
    assert!(own.iter().all(|seen| seen.node == owner), "attempts of {owner}: {own:#?}");
    assert!(lent.iter().all(|seen| seen.node != owner), "attempts of others than {owner}: {lent:#?}");
    assert!(lent.windows(2).all(|pair| pair[0].node != pair[1].node), "one after the other: {lent:#?}");
}

/// The first attempt blocks its segment for the answer timeout; further attempts block nothing.
#[tokio::test(flavor = "multi_thread")]
async fn p6_a_retry_that_hangs_its_program_delays_no_other_case_of_its_segment() {
    let mut cluster = TestCluster::new(EVENER);
    cluster.add_node("n1", &["--answer-wait", "15s"]).await;
    let folder = cluster.new_folder("seen");
    let (hung, done) = (folder.join("hung"), folder.join("done"));
    let exec = format!(
        "n=0; while read -r line; do n=$((n+1)); case \"$line\" in *poison*) echo x >> {}; sleep 1000;; esac; \
         echo x >> {}; echo \"{{\\\"delivery\\\":$n,\\\"ok\\\":true}}\"; done",
        hung.display(),
        done.display()
    );
    cluster.run_ok(&["processor", "create", "mail", "--exec", &exec, "--segments", "1"]).await;
    cluster.run_ok(&["append", "poison", "--type", "t.v1"]).await;
    let lines = |path: &Path| std::fs::read_to_string(path).unwrap_or_default().lines().count();
    while lines(&hung) < 2 {
        pause().await;
    }
    for case in 0..10 {
        cluster.run_ok(&["append", &format!("case-{case}"), "--type", "t.v1"]).await;
    }
    while lines(&done) < 10 {
        pause().await;
    }
    let set_aside = &cluster.dead_letters("mail").await[0];
    assert_eq!((set_aside.letters[0].attempts, lines(&hung)), (1, 2), "the second attempt still runs");
}
