//! Tests of handlers as the actors call them: with a delivery, for a verdict.

use std::sync::{
    Arc, Mutex,
    atomic::{AtomicU32, Ordering::SeqCst},
};

use evener_cluster::transport::SystemClock;
use evener_core::{
    common::{Epoch, SegmentId, Timestamp},
    delivery::grouping::Grouping,
    events::{Criteria, Criterion, DataKind},
};
use uuid::Uuid;

use super::{Delivery, Handlers, Incomplete, Runner, Verdict, encode};
use crate::{
    Revision,
    event::{LogEvent, Stored},
    prelude::*,
    process::threads::Threads,
    status::StatusBoard,
};

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account)]
struct Credited {
    account: u64,
    cents: i64,
}

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(key = account)]
enum Account {
    #[event(name = "account.opened.v1")]
    Opened { account: u64 },
    #[event(name = "account.credited.v1")]
    Credited { account: u64, cents: i64 },
    #[event(name = "account.renamed.v1", key = 0)]
    Renamed(String),
    #[event(name = "account.closed.v1", key = account)]
    Closed { account: u64 },
}

fn one<E: Event>(stored: &LogEvent) -> E {
    let mut read = super::decode(stored).unwrap();
    let event = read.next().unwrap();
    assert!(read.next().is_none());
    event
}

type Log = Arc<Mutex<Vec<String>>>;

fn delivery<E: Event>(event: &E) -> Delivery {
    let mut raw = encode(event, Uuid::from_u128(1), "/test", Some("account-7")).unwrap();
    raw.tags = vec!["tenant=blue".into()];
    raw.extensions = vec![("level".into(), "3".into())];
    let stored = Stored { position: Position(12), revision: Some(Revision(4)), recorded: Timestamp(99), event: raw };
    Delivery {
        timing: Default::default(),
        processor: "balances".into(),
        segment: SegmentId(3),
        mask: 3,
        epoch: Epoch(8),
        lent: false,
        attempt: 2,
        is_set_aside: false,
        is_parked: false,
        replaying: false,
        generation: Default::default(),
        replay_context: None,
        stored: Arc::new(stored.into()),
        emitted: super::EmittedEvents::default(),
        checkpoint: Default::default(),
        transaction: Default::default(),
        guard: super::SequenceGuard::default(),
    }
}

fn runner(processor: Processor) -> Arc<dyn Runner> {
    processor.into_parts().unwrap().1
}

async fn verdict(processor: Processor, event: &impl Event) -> Verdict {
    Handlers::current().run(&runner(processor), delivery(event)).await
}

#[tokio::test]
async fn a_handler_receives_its_event_and_all_parameters() {
    async fn all(
        event: Credited,
        State(log): State<Log>,
        Position(at): Position,
        meta: Meta,
        Attempt(attempt): Attempt,
        Replaying(replaying): Replaying,
        claim: Claim,
    ) {
        let text = format!(
            "{event:?} {at} {} {:?} {:?} {:?} {:?} {attempt} {replaying} {}/{} {}",
            meta.kind(),
            meta.stream(),
            meta.revision(),
            meta.tag("tenant"),
            meta.extension::<u8>("level"),
            claim.processor,
            claim.segment,
            claim.epoch
        );
        log.lock().unwrap().push(text);
    }
    let log = Log::default();
    let processor = Processor::new("balances").on(all).with_state(log.clone());
    assert_eq!(verdict(processor, &Credited { account: 7, cents: 100 }).await, Verdict::Handled);
    let expected = "Credited { account: 7, cents: 100 } 12 account.credited.v1 Some(\"account-7\") \
                    Some(Revision(4)) Some(\"blue\") Some(3) 2 false balances/3 8";
    assert_eq!(*log.lock().unwrap(), [expected]);
}

#[tokio::test]
async fn structs_and_enums_read_each_others_events() {
    let of_family = delivery(&Account::Credited { account: 7, cents: 5 });
    assert_eq!(of_family.stored.event.data, br#"{"account":7,"cents":5}"#);
    assert_eq!(of_family.stored.event.key.as_deref(), Some("7"));
    assert_eq!(one::<Credited>(&of_family.stored), Credited { account: 7, cents: 5 });
    let of_struct = delivery(&Credited { account: 7, cents: 5 });
    let family = one::<Account>(&of_struct.stored);
    assert_eq!(family, Account::Credited { account: 7, cents: 5 });
    let renamed = delivery(&Account::Renamed("ann".into()));
    assert_eq!(renamed.stored.event.key.as_deref(), Some("ann"));
    assert_eq!(one::<Account>(&renamed.stored), Account::Renamed("ann".into()));
}

/// Two earlier forms of `Credited`, and one that may have become any event of a family.
mod earlier {
    use super::*;

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "credited.v1")]
    pub(super) struct First {
        pub(super) euros: i64,
    }

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "credited.v2", from = First)]
    pub(super) struct Second {
        pub(super) cents: i64,
    }

    #[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
    #[event(name = "credited.v3", from = Second, from = Corrected)]
    pub(super) struct Third {
        pub(super) cents: i64,
        pub(super) currency: String,
    }

    #[derive(Event, Serialize, Deserialize)]
    #[event(name = "corrected.v1")]
    pub(super) struct Corrected(pub(super) i64);

    impl From<First> for Second {
        fn from(first: First) -> Self {
            Self { cents: first.euros * 100 }
        }
    }

    impl From<Second> for Third {
        fn from(second: Second) -> Self {
            Self { cents: second.cents, currency: "EUR".into() }
        }
    }

    impl TryFrom<Corrected> for Third {
        type Error = &'static str;

        fn try_from(corrected: Corrected) -> std::result::Result<Self, &'static str> {
            if corrected.0 < 0 {
                return Err("a correction is positive");
            }
            Ok(Self { cents: corrected.0, currency: "EUR".into() })
        }
    }
}

/// Writes `account cents` as text.
struct Plain;

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1", key = account, codec = Plain)]
struct PlainCredited {
    account: u64,
    cents: i64,
}

impl crate::Codec<PlainCredited> for Plain {
    const CONTENT_TYPE: &'static str = "text/plain";

    fn encode(event: &PlainCredited) -> std::result::Result<Vec<u8>, crate::CodecError> {
        let PlainCredited { account, cents } = event;
        if *account == 0 { Err("there is no account 0".into()) } else { Ok(format!("{account} {cents}").into_bytes()) }
    }

    fn decode(payload: &[u8]) -> std::result::Result<PlainCredited, crate::CodecError> {
        let (account, cents) = std::str::from_utf8(payload)?.split_once(' ').ok_or("there is no space in it")?;
        Ok(PlainCredited { account: account.parse()?, cents: cents.parse()? })
    }
}

#[test]
fn a_codec_writes_and_reads_the_payload() {
    let event = PlainCredited { account: 7, cents: 5 };
    let mut raw = encode(&event, Uuid::from_u128(1), "/test", None).unwrap();
    assert_eq!(
        (&raw.data[..], raw.data_kind, raw.content_type.as_deref()),
        (&b"7 5"[..], DataKind::Binary, Some("text/plain"))
    );
    let stored = |event| Stored { position: Position(12), revision: None, recorded: Timestamp(99), event }.into();
    assert_eq!(one::<PlainCredited>(&stored(raw.clone())), event);
    let error = super::decode::<Credited>(&stored(raw.clone())).unwrap_err().to_string();
    assert!(error.contains("its payload is binary: set `#[event(codec = …)]`"), "{error}");
    raw.data = b"7".to_vec();
    let error = super::decode::<PlainCredited>(&stored(raw)).unwrap_err().to_string();
    assert!(error.contains("cannot be read as") && error.contains("there is no space in it"), "{error}");
    let error = encode(&PlainCredited { account: 0, cents: 5 }, Uuid::nil(), "", None).unwrap_err().to_string();
    assert_eq!(error, "there is no account 0");
    // Before the type had a codec, it was stored as JSON.
    let json = encode(&Credited { account: 7, cents: 5 }, Uuid::nil(), "", None).unwrap();
    assert_eq!(one::<PlainCredited>(&stored(json)), event);
}

#[tokio::test]
async fn events_in_earlier_forms_are_converted_when_they_are_read() {
    use earlier::{Corrected, First, Second, Third};
    assert_eq!(Third::READS, ["credited.v3", "credited.v2", "credited.v1", "corrected.v1"]);
    let expected = |cents| Third { cents, currency: "EUR".into() };
    let read = |event: Delivery| super::decode::<Third>(&event.stored).map(|mut read| read.next().unwrap());
    assert_eq!(read(delivery(&First { euros: 3 })).unwrap(), expected(300));
    assert_eq!(read(delivery(&Second { cents: 5 })).unwrap(), expected(5));
    assert_eq!(read(delivery(&Corrected(7))).unwrap(), expected(7));
    assert_eq!(read(delivery(&expected(1))).unwrap(), expected(1));
    let error = read(delivery(&Corrected(-1))).unwrap_err().to_string();
    assert!(error.contains("corrected.v1") && error.contains("a correction is positive"), "{error}");
    assert!(super::decode::<First>(&delivery(&expected(1)).stored).is_err());

    async fn sum(event: Third, State(log): State<Log>) {
        log.lock().unwrap().push(format!("{} {}", event.cents, event.currency));
    }
    let log = Log::default();
    let processor = || Processor::new("sums").on(sum).with_state(log.clone());
    assert_eq!(verdict(processor(), &First { euros: 1 }).await, Verdict::Handled);
    assert_eq!(*log.lock().unwrap(), ["100 EUR"]);
    let (request, _) = processor().into_parts().unwrap();
    assert_eq!(request.definition.criteria.0[0].types.len(), 4, "{:?}", request.definition.criteria);
}

#[tokio::test]
async fn handlers_are_called_in_order_until_one_fails() {
    async fn family(event: Account, State(log): State<Log>) -> Result {
        log.lock().unwrap().push(format!("family {event:?}"));
        if let Account::Closed { .. } = event { Err(Error::skip("closed")) } else { Ok(()) }
    }
    fn blocking(event: Account, State(log): State<Log>) -> std::io::Result<()> {
        log.lock().unwrap().push(format!("blocking {}", event.name()));
        if let Account::Opened { .. } = event { Err(std::io::Error::other("disk full")) } else { Ok(()) }
    }
    async fn any(event: Raw, Position(at): Position, State(log): State<Log>) {
        let kind = event.json::<serde_json::Value>().unwrap();
        log.lock().unwrap().push(format!("any {} {kind} {at}", event.event.kind));
    }
    let log = Log::default();
    let make = || Processor::new("p").on(family).on_blocking(blocking).on_any(any).with_state(log.clone());

    assert_eq!(verdict(make(), &Account::Renamed("x".into())).await, Verdict::Handled);
    let skipped = verdict(make(), &Account::Closed { account: 1 }).await;
    assert_eq!(skipped, Verdict::Skip { cause: "closed".into() });
    let failed = verdict(make(), &Account::Opened { account: 1 }).await;
    assert_eq!(failed, Verdict::Retry { cause: "disk full".into(), after: None });
    let expected = [
        "family Renamed(\"x\")",
        "blocking account.renamed.v1",
        "any account.renamed.v1 \"x\" 12",
        "family Closed { account: 1 }",
        "family Opened { account: 1 }",
        "blocking account.opened.v1",
    ];
    assert_eq!(*log.lock().unwrap(), expected);
}

#[tokio::test]
async fn a_panic_is_a_failure_with_the_panics_message() {
    async fn panics(event: Credited) {
        assert!(event.cents > 0, "no cents in account {}", event.account);
    }
    fn blocks(event: Credited) {
        panic!("nothing for {}", event.account);
    }
    let event = Credited { account: 7, cents: 0 };
    let said = verdict(Processor::new("p").on(panics), &event).await;
    assert_eq!(said, Verdict::retry("the handler panicked: no cents in account 7"));
    let said = verdict(Processor::new("p").on_blocking(blocks), &event).await;
    assert_eq!(said, Verdict::retry("the handler panicked: nothing for 7"));
}

#[tokio::test]
async fn unreadable_events_are_set_aside() {
    async fn wants(_: Credited) {}
    let mut delivery = delivery(&Credited { account: 7, cents: 0 });
    let event = crate::RawEvent { data: br#"{"account":7}"#.to_vec(), ..delivery.stored.event.clone() };
    delivery.stored = Arc::new(Stored { event, ..(**delivery.stored).clone() }.into());
    let verdict = runner(Processor::new("p").on(wants)).run(delivery).await;
    let cause = "the event account.credited.v1 at 12 cannot be read as evener_api::handler::tests::Credited: \
                 missing field `cents` at line 1 column 13";
    assert_eq!(verdict, Verdict::SetAside { cause: cause.into() });
}

#[test]
fn the_handlers_determine_the_subscription() {
    async fn one(_: Credited) {}
    async fn family(_: Account) {}
    async fn any(_: Raw) {}
    let criteria = |processor: Processor| processor.into_parts().unwrap().0.definition.criteria;
    let item = |types: &[&str], tags: &[&str]| {
        let texts = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Criteria(vec![Criterion { types: texts(types), tags: texts(tags) }])
    };
    let all = ["account.closed.v1", "account.credited.v1", "account.opened.v1", "account.renamed.v1"];
    assert_eq!(criteria(Processor::new("p").on(one)), item(&["account.credited.v1"], &[]));
    assert_eq!(criteria(Processor::new("p").on(one).on(family).tags(["a=1"])), item(&all, &["a=1"]));
    assert_eq!(criteria(Processor::new("p").on(one).on_any(any)), Criteria::ANY);
    assert_eq!(criteria(Processor::new("p").on_any(any).types(["x"])), item(&["x"], &[]));
    let nothing = Processor::<()>::new("idle").into_parts().map(|_| ()).unwrap_err();
    assert_eq!(nothing, Incomplete::NoHandler("idle".into()));
}

#[tokio::test]
async fn a_handler_is_cancelled_when_its_task_is_dropped() {
    struct Ends(Arc<AtomicU32>);
    impl Drop for Ends {
        fn drop(&mut self) {
            self.0.fetch_add(1, SeqCst);
        }
    }
    async fn waits(_: Credited, State(ended): State<Arc<AtomicU32>>) {
        let _ends = Ends(ended);
        std::future::pending::<()>().await;
    }
    let ended = Arc::new(AtomicU32::new(0));
    let runner = runner(Processor::new("p").on(waits).with_state(ended.clone()));
    let running = Handlers::current().run(&runner, delivery(&Credited { account: 7, cents: 0 }));
    tokio::task::yield_now().await;
    drop(running);
    while ended.load(SeqCst) == 0 {
        tokio::task::yield_now().await;
    }
}

#[test]
fn a_handler_that_blocks_its_thread_is_reported() {
    async fn holds(_: Credited, State(go): State<Arc<std::sync::Barrier>>) {
        go.wait();
        go.wait();
    }
    let go = Arc::new(std::sync::Barrier::new(2));
    let handlers = Handlers::new(1).unwrap();
    let runner = runner(Processor::new("p").on(holds).with_state(go.clone()));
    let running = handlers.run(&runner, delivery(&Credited { account: 7, cents: 0 }));
    go.wait();
    // The watch runs on other threads than the handlers.
    let (board, others) = (StatusBoard::default(), Threads::new("others", 1).unwrap());
    others.spawn(handlers.watch().clone().watch(board.clone(), Arc::new(SystemClock)));
    let row = loop {
        match board.list().pop() {
            Some(row) if row.phase == "held" => break row,
            _ => std::thread::sleep(1.millis()),
        }
    };
    let last_error = row.last_error.unwrap();
    assert!(last_error.starts_with("the handler of balances/3 has blocked its thread for "), "{last_error}");
    assert!(last_error.ends_with(" ms, with event 12 (account.credited.v1)"), "{last_error}");
    let [held] = &handlers.watch().blocked_threads()[..] else { panic!("one handler is at work") };
    assert_eq!((held.processor.as_str(), held.segment, held.position, held.holding), ("balances", 3, 12, true));
    go.wait();
    assert_eq!(futures::executor::block_on(running), Verdict::Handled);
    let [ended] = &handlers.watch().blocked_threads()[..] else { panic!("one hold is remembered") };
    assert!(!ended.holding && ended.held_ms >= held.held_ms);
}

/// A blocking function cannot be stopped: the next event of its sequence waits until it has returned.
#[tokio::test]
async fn a_cancelled_blocking_handler_does_not_overlap_with_the_next() {
    let (begun, has_begun) = std::sync::mpsc::channel();
    let (end, may_end) = std::sync::mpsc::channel::<()>();
    let may_end = Arc::new(Mutex::new(may_end));
    let processor = Processor::new("balances").on_blocking(move |_: Credited| {
        begun.send(()).unwrap();
        let _ = may_end.lock().unwrap().recv();
    });
    let (runner, handlers) = (runner(processor), Handlers::new(1).unwrap());
    let (name, sequence) = (super::SequenceLocks::of_processor("balances"), 7);
    let deliver = |guard| Delivery { guard, ..delivery(&Credited { account: 7, cents: 1 }) };
    let first = handlers.run(&runner, deliver(handlers.sequence_locks().lock(name, sequence).await));
    has_begun.recv().unwrap();
    drop(first);
    let mut next = Box::pin(handlers.sequence_locks().lock(name, sequence));
    // The waiting task has ended once another one has run on the only thread.
    handlers.close(&runner, SegmentId(3)).await.unwrap();
    assert!(futures::poll!(&mut next).is_pending(), "it runs on");
    end.send(()).unwrap();
    let second = handlers.run(&runner, deliver(next.await));
    has_begun.recv().unwrap();
    end.send(()).unwrap();
    assert_eq!(second.await, Verdict::Handled);
}

#[test]
fn a_handler_of_batches_is_alone_in_its_processor() {
    async fn store(_: Batch<Credited>) {}
    async fn one(_: Credited) {}
    let both = Processor::<()>::new("p").on(one).on_batch(store).into_parts().err();
    assert_eq!(both, Some(Incomplete::BatchAndOthers("p".into())));
    let (request, runner) = Processor::<()>::new("p").on_batch(store).no_replay().into_parts().unwrap();
    assert!(
        matches!(runner.grouping(), Grouping::Batch(2..)) && format!("{request:?}").contains("account.credited.v1")
    );
}

/// An event that was stored as one and is two now.
#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.transferred.v1")]
struct Transferred {
    from: u64,
    to: u64,
    cents: i64,
}

#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "account.moved.v1", key = account, split_from = Transferred)]
struct Moved {
    account: u64,
    cents: i64,
}

impl From<Transferred> for Vec<Moved> {
    fn from(Transferred { from, to, cents }: Transferred) -> Self {
        if cents == 0 { vec![] } else { vec![Moved { account: from, cents: -cents }, Moved { account: to, cents }] }
    }
}

#[tokio::test]
async fn an_event_that_has_become_several_is_handled_as_a_whole() {
    async fn log(event: Moved, Position(at): Position, State(log): State<Log>) -> Result {
        log.lock().unwrap().push(format!("{} {} {at}", event.account, event.cents));
        if event.account == 9 { Err(Error::set_aside("frozen")) } else { Ok(()) }
    }
    fn blocking(event: Moved, State(log): State<Log>) {
        log.lock().unwrap().push(format!("blocking {}", event.cents));
    }
    assert_eq!(Moved::READS, ["account.moved.v1", "account.transferred.v1"]);
    let handled = async |from, to, cents| {
        let seen = Log::default();
        let processor = Processor::new("p").on(log).on_blocking(blocking).with_state(seen.clone());
        let verdict = verdict(processor, &Transferred { from, to, cents }).await;
        (verdict, std::mem::take(&mut *seen.lock().unwrap()))
    };
    let (verdict, seen) = handled(1, 2, 5).await;
    assert_eq!(
        (verdict, seen),
        (Verdict::Handled, ["1 -5 12", "2 5 12", "blocking -5", "blocking 5"].map(String::from).into())
    );
    assert_eq!(handled(1, 2, 0).await, (Verdict::Handled, vec![]), "it may have become none");
    let (verdict, seen) = handled(9, 2, 5).await;
    assert_eq!((verdict, seen.len()), (Verdict::SetAside { cause: "frozen".into() }, 1), "the first one fails");
    let several = super::decode::<Moved>(&delivery(&Transferred { from: 1, to: 2, cents: 5 }).stored).unwrap();
    assert_eq!(several.count(), 2);
}

/// A later form of an event that was split.
#[derive(Debug, PartialEq, Event, Serialize, Deserialize)]
#[event(name = "account.moved.v2", key = account, from = Moved)]
struct MovedWithUnit {
    account: u64,
    amount: String,
}

impl From<Moved> for MovedWithUnit {
    fn from(Moved { account, cents }: Moved) -> Self {
        Self { account, amount: format!("{cents} cents") }
    }
}

#[tokio::test]
async fn events_that_were_split_are_converted_to_later_forms() {
    async fn log(batch: Batch<MovedWithUnit>, State(log): State<Log>) {
        log.lock().unwrap().extend(batch.iter().map(|moved| moved.event.amount.clone()));
        assert!(!batch.is_empty());
    }
    for (cents, expected) in [(5, vec!["-5 cents", "5 cents"]), (0, vec![])] {
        let seen = Log::default();
        let processor = Processor::new("p").on_batch(log).with_state(seen.clone());
        let verdict = verdict(processor, &Transferred { from: 1, to: 2, cents }).await;
        assert_eq!(
            (verdict, &*seen.lock().unwrap()),
            (Verdict::Handled, &expected.into_iter().map(Into::into).collect())
        );
    }
    assert_eq!(
        one::<MovedWithUnit>(&delivery(&Moved { account: 1, cents: 7 }).stored),
        MovedWithUnit { account: 1, amount: "7 cents".into() }
    );
}
