//! The thresholds, the folding and the quoting of findings.

use super::*;
use crate::status::bottleneck::Kind;

const LIMIT: Duration = Duration::from_secs(60);

fn assessed(ignored: &[Code], change: impl FnOnce(&mut Facts)) -> Assessment {
    let node = Some(NodeFacts::default());
    let member = MemberFacts { votes: true, is_alive: true, node, ..MemberFacts::default() };
    let members = (1..=3).map(|nth| MemberFacts { name: format!("n{nth}"), ..member.clone() }).collect();
    let mut facts = Facts { members, ..Facts::default() };
    change(&mut facts);
    assess(&facts, &thresholds(ignored), Vec::new())
}

fn thresholds(ignored: &[Code]) -> Thresholds {
    let [lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max] = [LIMIT; 5];
    let ignored = ignored.into();
    Thresholds { lag_max, fsync_max, disk_time_min, certificate_time_min, backup_age_max, ignored }
}

fn node(facts: &mut Facts) -> &mut NodeFacts {
    facts.members[0].node.as_mut().unwrap()
}

fn limited(kind: Kind, processor: ProcessorFacts) -> ProcessorFacts {
    ProcessorFacts { bottleneck: Some((kind, "a limit".into(), "evener wait caught-up p".into())), ..processor }
}

fn lagging(facts: &mut Facts, lag: Duration, kind: Kind) {
    facts.processors.push(limited(kind, waiting_for(Wait::Handler, lag)));
}

#[test]
fn a_measurement_is_a_finding_only_beyond_its_threshold() {
    let check = |code, beyond, set: fn(&mut Facts, Duration)| {
        assert_eq!(assessed(&[], |facts| set(facts, LIMIT)).verdict, Severity::Ok, "{code:?}");
        let beyond = |facts: &mut Facts| set(facts, Duration::from_secs(beyond));
        assert_eq!(assessed(&[], beyond).findings[0].code, code);
        assert_eq!(assessed(&[code], beyond).verdict, Severity::Ok);
    };
    check(Code::SlowFsync, 61, |facts, time| node(facts).fsync = Some(time));
    check(Code::DiskLow, 59, |facts, time| node(facts).disk_time = Some(time));
    check(Code::Certificate, 59, |facts, time| node(facts).certificate_time = Some(time));
    check(Code::Certificate, 59, |facts, time| node(facts).ca_time = Some(time));
    check(Code::Failing, 61, |facts, retrying_time| {
        facts.processors.push(ProcessorFacts { retrying: (1, 400), retrying_time, ..ProcessorFacts::default() });
    });
    check(Code::Lagging, 61, |facts, lag| {
        let segments = [SegmentFacts { wait: Wait::Leader, lag, ..SegmentFacts::default() }].into();
        facts.processors.push(ProcessorFacts { segments, ..ProcessorFacts::default() });
    });
    check(Code::BridgeDelayed, 61, |facts, lag| facts.bridges.push(BridgeFacts { lag, ..BridgeFacts::default() }));
    check(Code::Backup, 61, |facts, time| facts.log_age = Some(time));
    check(Code::Backup, 61, |facts, time| (facts.backup_age, facts.log_age) = (Some(time), Some(Duration::MAX)));
    check(Code::LogTime, 61, |facts, time| facts.log_ahead = time);
    check(Code::Hot, 61, |facts, time| lagging(facts, time, Kind::Key));
    check(Code::Hot, 61, |facts, time| lagging(facts, time, Kind::Segment));
    check(Code::Lagging, 61, |facts, time| lagging(facts, time, Kind::Slots));
}

#[test]
fn lag_with_lock_conflicts_advises_fewer_segments() {
    let found = |seconds| {
        let segment = SegmentFacts { id: 0, wait: Wait::Locks, lag_events: 900, lag: Duration::from_secs(seconds) };
        let processor = ProcessorFacts { name: "p".into(), segments: [segment].into(), ..ProcessorFacts::default() };
        assessed(&[], |facts| facts.processors.push(processor)).findings
    };
    assert_eq!(found(10), []);
    for findings in [found(11), found(61)] {
        assert!(matches!(&findings[..], [only] if only.code == Code::Contention && only.remedy.contains("merge p")));
    }
}

#[test]
fn equal_findings_are_folded_and_the_worst_comes_first() {
    let Assessment { verdict, summary, findings } = assessed(&[], |facts| {
        let dead = |nth| ProcessorFacts { name: format!("it's-$p{nth}"), dead: 1, ..ProcessorFacts::default() };
        facts.processors.extend((0..SUBJECTS_MAX + 2).map(dead));
        node(facts).is_full = true;
    });
    assert_eq!((verdict, findings.len(), findings[0].code), (Severity::Critical, 2, Code::DiskFull));
    assert_eq!(summary, "1 critical finding and 1 warning. 3 of 3 members up; the cluster tolerates 1 failure.");
    assert!(findings[1].subject().ends_with("$p4, and 2 more"), "{findings:?}");
    assert_eq!(findings[1].remedy, r"evener dead-letter retry 'it'\''s-$p0' --all");
    assert_eq!(Vec::from_iter(findings.iter().map(|it| it.message.ends_with("is for the first."))), [false, true]);
}

#[test]
fn an_election_among_live_voters_does_not_lead_to_a_restore() {
    let findings = assessed(&[], |facts| facts.trouble = Some("no leader is known".into())).findings;
    assert_eq!(findings[0].remedy, "evener wait ready");
}

#[test]
fn the_summary_says_why_members_that_are_up_cannot_write() {
    let summary = assessed(&[], |facts| facts.trouble = Some("no leader is known".into())).summary;
    assert!(summary.ends_with("up; the voters have no working leader, so nothing can be written."), "{summary}");
}

#[test]
fn a_bridge_that_is_silent_or_waits_is_a_finding_after_the_grace_period() {
    let codes = |state| {
        let found = assessed(&[], |facts| facts.bridges.push(BridgeFacts { state, ..BridgeFacts::default() }));
        Vec::from_iter(found.findings.iter().map(|finding| finding.code))
    };
    let (waiting, longer) = (|time| BridgeState::Waiting(time, "why".into()), BRIDGE_GRACE + Duration::from_millis(1));
    assert_eq!([codes(BridgeState::Silent(BRIDGE_GRACE)), codes(waiting(BRIDGE_GRACE))], [[]; 2]);
    assert_eq!(codes(BridgeState::Silent(longer)), [Code::BridgeStopped]);
    assert_eq!(codes(waiting(longer)), [Code::BridgeDelayed]);
}

#[test]
fn no_remedy_can_lose_anything() {
    let everything = |facts: &mut Facts| {
        node(facts).data = "data".into();
        facts.members.push(MemberFacts::default());
        let waits = [Wait::Event(1), Wait::Reset, Wait::Room, Wait::Flood, Wait::Callable, Wait::Worker];
        let segments = waits.map(|wait| SegmentFacts { wait, ..SegmentFacts::default() }).into();
        facts.processors.push(ProcessorFacts { segments, dead: 1, ..ProcessorFacts::default() });
        facts.bridges.push(BridgeFacts { state: BridgeState::Silent(LIMIT), ..BridgeFacts::default() });
        facts.held = [Hold::Restored, Hold::Unconfirmed].map(|hold| ("c".into(), hold)).into();
        (facts.log_ahead, facts.unswept, facts.storage.dispute) = (2 * LIMIT, ["n".into()].into(), Some("why".into()));
    };
    let without_majority = |facts: &mut Facts| {
        everything(facts);
        facts.members[1..].iter_mut().for_each(|member| (member.is_alive, member.node) = (false, None));
        facts.trouble = Some("no majority".into());
    };
    let findings = [assessed(&[], everything).findings, assessed(&[], without_majority).findings].concat();
    let is_final = |command: &str| {
        let words = ["restore", "leave", "skip-event", "reset", "reset-time", "confirm-expiry", "adopt", "forget"];
        command.split(' ').any(|word| words.contains(&word)) && !command.ends_with("--dry-run")
    };
    for Finding { message, remedy, last_resort, .. } in &findings {
        assert!(!is_final(remedy), "{remedy}");
        assert!(last_resort.is_none() || message.contains("Only if"), "{message}");
    }
    assert_eq!(findings.iter().filter(|it| it.last_resort.as_deref().is_some_and(is_final)).count(), 4);
}

#[test]
fn held_timers_are_not_also_overdue_and_kept_stubs_name_their_process() {
    let found = assessed(&[], |facts| {
        (facts.overdue, facts.clock_step) = ([("c".into(), 2 * LIMIT)].into(), Some(9_000 * LIMIT));
        facts.kept_stubs.push(("c".into(), "p/a b".into()));
    });
    let remedies = Vec::from_iter(found.findings.iter().map(|it| it.remedy.as_str()));
    assert_eq!(remedies, ["evener timer resume --dry-run", "evener read --context c --stream 'p/a b'"]);
}

fn waiting_for(wait: Wait, lag: Duration) -> ProcessorFacts {
    let segments = [SegmentFacts { wait, lag, ..SegmentFacts::default() }].into();
    ProcessorFacts { name: "p".into(), segments, ..ProcessorFacts::default() }
}

/// Returns the remedy of `why` for a processor with one segment, and the remedies of `doctor`.
fn remedies(of: &ProcessorFacts, ignored: &[Code]) -> (Option<String>, Vec<String>) {
    let why = of.advise(&of.segments[0], of.dead + of.retrying.0, of.dead, &thresholds(ignored));
    let doctor = assessed(ignored, |facts| facts.processors.push(of.clone())).findings;
    (why.remedy, doctor.into_iter().map(|it| it.remedy).collect())
}

#[test]
fn why_passes_over_the_findings_that_are_ignored() {
    let late = waiting_for(Wait::Handler, 2 * LIMIT);
    let all = ProcessorFacts { dead: 1, retrying: (1, 1), retrying_time: 2 * LIMIT, has_hung_worker: true, ..late };
    let codes = [Code::DeadSequences, Code::Lagging, Code::Failing, Code::WorkerHung];
    for count in 0..=codes.len() {
        let (why, doctor) = remedies(&all, &codes[..count]);
        assert_eq!((why.as_ref(), doctor.len()), (doctor.first(), codes.len() - count));
    }
}

#[test]
fn a_hung_worker_concerns_only_the_segments_that_have_events_for_it() {
    let is_advised = |wait, retrying| {
        let hung = ProcessorFacts { has_hung_worker: true, retrying, ..waiting_for(wait, LIMIT) };
        remedies(&hung, &[]).0.is_some()
    };
    assert_eq!([Wait::Events, Wait::Replaced, Wait::Move].map(|wait| is_advised(wait, (0, 0))), [false; 3]);
    assert_eq!([Wait::Handler, Wait::Replay].map(|wait| is_advised(wait, (0, 0))), [true; 2]);
    assert!(is_advised(Wait::Events, (1, 1)));
}

#[test]
fn a_wait_keeps_its_own_command_unless_doctor_advises_only_others() {
    for wait in [Wait::Handler, Wait::Hook, Wait::Resume, Wait::Locks, Wait::Worker, Wait::Event(1), Wait::Flood] {
        for (lag, dead) in [(Duration::ZERO, 0), (Duration::ZERO, 1), (2 * LIMIT, 0), (2 * LIMIT, 1)] {
            let processor = limited(Kind::Throttle, ProcessorFacts { dead, ..waiting_for(wait.clone(), lag) });
            let own = processor.explain(&processor.segments[0]).remedy.unwrap();
            for ignored in Code::ALL {
                let (why, doctor) = remedies(&processor, &[*ignored]);
                let expected = if doctor.is_empty() || doctor.contains(&own) { &own } else { &doctor[0] };
                assert_eq!(why.as_ref(), Some(expected), "{processor:?} without {ignored:?}");
            }
        }
    }
}

#[test]
fn bootstrap_is_a_finding_only_if_other_members_would_outlive_the_disk() {
    let found = |members| {
        let change = |facts: &mut Facts| {
            node(facts).would_bootstrap = true;
            facts.members.truncate(members);
        };
        assessed(&[], change).findings
    };
    assert_eq!(found(1), []);
    assert!(matches!(&found(3)[..], [only] if only.code == Code::Bootstrap && only.subject() == "node/n1"));
}

#[test]
fn a_backup_that_is_overdue_is_repeated_to_the_usual_target() {
    let found = assessed(&[], |facts| facts.backup_age = Some(2 * LIMIT)).findings;
    assert_eq!(Vec::from_iter(found.into_iter().map(|it| it.remedy)), [r#"evener backup "${TARGET:?}""#]);
}

#[test]
fn the_remedy_for_an_embedded_node_starts_its_program() {
    let findings = |is_embedded: bool| {
        let assessment = assessed(&[], |facts| {
            facts.members.truncate(2);
            (facts.members[1].votes, facts.members[1].is_embedded) = (false, is_embedded);
            (facts.members[0].is_embedded, node(facts).would_bootstrap) = (is_embedded, true);
            (node(facts).certificate_time, node(facts).risks) = (Some(Duration::ZERO), [("open", "It is open")].into());
        });
        Vec::from_iter(assessment.findings.into_iter().filter(|it| it.remedy.contains(" --name ")))
    };
    let (plain, embedded) = (findings(false), findings(true));
    assert_eq!((plain.len(), embedded.len()), (4, 4), "{plain:#?}");
    assert!(plain.iter().all(|it| it.remedy.starts_with("evener serve ") && !it.message.contains("PROGRAM")));
    assert!(
        embedded.iter().all(|it| it.remedy.starts_with(r#""${PROGRAM:?}" "#) && it.message.contains("Set PROGRAM"))
    );
}

#[test]
fn a_large_share_of_failures_is_a_finding_within_seconds() {
    let found = |persistent, handled, is_overloaded| {
        let facts = ProcessorFacts { persistent, handled, is_overloaded, ..waiting_for(Wait::Events, Duration::ZERO) };
        let facts = ProcessorFacts { retrying: (170, 170), retrying_time: Duration::from_secs(10), ..facts };
        assessed(&[], |all| all.processors.push(facts)).findings.pop()
    };
    let finding = found((85, 85), 83.0, false).unwrap();
    assert!(finding.code == Code::Failing && finding.message.contains("17%"), "{finding:?}");
    assert_eq!(
        [found((85, 85), 830.0, false), found((4, 85), 83.0, false), found((85, 85), 83.0, true)],
        [None, None, None]
    );
}
