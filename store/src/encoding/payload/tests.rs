mod commands;
mod readable;

use std::fmt::Write;

use evener_core::{
    access::principal::Principal,
    backoff::Backoff,
    command::{
        Admit, Advance, Assign, Begin, Bootstrap, Change, DeadLetterChange, DeadLetterMove, Emit, HandOver, Handled,
        Move, Operate, Progress, Selection, SequenceLease, TokenMove,
    },
    common::{
        ClusterId, ComponentId, Epoch, FeatureLevel, Generation, Incarnation, Limits, LogIndex, NodeId, ProcessorId,
        SegmentId, SessionId, Term,
    },
    events::{Criteria, Criterion, DataKind, append::Expected, tracking::Tracking},
    processor::{
        Component, Definition, DefinitionEdit, Handler, OnError, SequencedBy, Sequencing, Start,
        dead_letter::{self, DeadLetterEdit, Failure, SequenceKey, Weight},
        replay::{HookDone, ReplayPhase, ResetTo},
        scale::Scale,
        version::Promote,
    },
    state::State,
};
use proptest::{collection::vec, option, prelude::*};

use self::commands::{all_commands, dead_letters, definition, entry, full_append, operate};
use super::*;
use crate::encoding::codec::{event_names, take_event};
use crate::{
    encoding::codec::{ENTRY_BYTES_MAX, decode_image, decode_message, encode_image, encode_message},
    testing::samples::{self, Log},
};

mod later_commands;
mod sizes;

/// If this fails, existing logs can no longer be read. A new kind needs a new number instead.
#[test]
fn golden_bytes_of_every_command() {
    let mut found = String::new();
    for command in all_commands() {
        let encoded = EncodedCommand::new(&command);
        writeln!(found, "{} {}", encoded.kind, hex(&encoded.body)).unwrap();
    }
    writeln!(
        found,
        "entry {}",
        hex(&encode_entry(&entry(vec![Command::Remove(NodeId(3)), Command::RaiseLevel(FeatureLevel(2))])))
    )
    .unwrap();
    assert_eq!(found, include_str!("golden.txt"), "the format of payloads changed");
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_command_round_trips_alone_and_joined() {
    let entry = entry(all_commands());
    assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    let mut builder = EntryBuilder::default();
    for command in &entry.commands {
        let encoded = EncodedCommand::new(command);
        assert_eq!(&encoded.decode().unwrap(), command);
        let before = builder.bytes();
        builder.push(&encoded);
        assert_eq!(builder.bytes(), before + encoded.bytes());
    }
    let bytes = builder.bytes();
    let payload = builder.finish(entry.proposed, entry.context);
    assert_eq!((payload.len(), &payload), (bytes, &encode_entry(&entry)));
}

#[test]
fn one_event_is_read_if_the_others_are_malformed() {
    let append = full_append();
    let whole = entry(vec![Command::Remove(NodeId(1)), Command::Append(append.clone())]);
    let mut bytes = encode_entry(&whole).to_vec();
    let first = Payload::parse(&bytes).unwrap().events(1).unwrap().unwrap().bytes(0).unwrap().to_vec();
    let at = bytes.windows(first.len()).position(|window| window == first).unwrap();
    bytes[at + 17] = 0xff;
    assert!(decode_event_at(&bytes, 1, 0).is_err());
    assert_eq!(decode_event_at(&bytes, 1, 1).unwrap(), append.events[1]);
    assert_eq!(decode_event_at(&bytes, 1, 2).unwrap(), append.events[2]);
    assert_eq!(decode_event_at(&bytes, 1, 3).unwrap_err().to_string(), "failed to read event 3: there are only 3");
    assert!(decode_event_at(&bytes, 0, 0).is_err(), "not an append");
    assert!(decode_event_at(&bytes, 2, 0).is_err(), "no command");
}

#[test]
fn an_unknown_command_kind_is_reported() {
    let mut bytes = encode_entry(&entry(vec![Command::Remove(NodeId(1)), Command::Remove(NodeId(3))])).to_vec();
    bytes[ENTRY_HEAD + ENTRY_ROW] = 99;
    assert_eq!(
        decode_entry(&bytes).unwrap_err().to_string(),
        "failed to decode command 1 of an entry: its kind 99 is unknown to this build; this node is older than the \
         feature level of the log: start a newer build of evener on it"
    );
}

#[test]
fn unknown_event_flags_are_reported() {
    let mut bytes = Vec::new();
    put_event(&mut bytes, &Event::default());
    bytes[17] = 16;
    assert_eq!(
        take_event(&bytes).unwrap_err().to_string(),
        "failed to decode an event: its flags 0x1000 are unknown to this build; start a newer build of evener"
    );
}

#[test]
fn a_given_id_round_trips_and_a_uuid_takes_sixteen_bytes() {
    let id = "0192f0c1-0000-7000-8000-00000000000a";
    for (given, bytes) in [(None, 0), (Some(id), 16), (Some(&id.to_uppercase()), 37), (Some(&id.replace('-', "")), 33)]
    {
        let event = Event { given_id: given.map(str::to_owned), ..Event::default() };
        let (mut with, mut without) = (Vec::new(), Vec::new());
        put_event(&mut with, &event);
        put_event(&mut without, &Event::default());
        assert_eq!(take_event(&with), Ok(event));
        assert_eq!(with.len() - without.len(), bytes, "{given:?}");
    }
    let mut both = vec![0; 16];
    both.extend([4, 4]);
    both.extend([0; 30]);
    assert!(take_event(&both).is_err() && check_event(&both).is_err(), "one event has one id");
}

#[test]
fn the_names_of_an_event_are_read_without_the_rest() {
    let optional = [None, Some("é".repeat(200))];
    for (stream, key) in optional.iter().flat_map(|stream| [(stream, None), (stream, Some("k"))]) {
        for tags in [vec![], vec!["a=1".to_owned(), "b".repeat(300)]] {
            let (stream, key) = (stream.clone(), key.map(str::to_owned));
            let (event, mut bytes) = (Event { kind: "t".into(), stream, key, tags, ..Event::default() }, Vec::new());
            put_event(&mut bytes, &event);
            assert_eq!(event_names(&bytes), Ok(("t", event.stream.as_deref(), event.key.as_deref())));
            assert!(event_names(&bytes[..19]).is_err());
        }
    }
}

#[test]
fn a_single_event_has_a_small_overhead() {
    let event = Event { kind: "k".into(), source: "s".into(), data: vec![1; 200], ..Event::default() };
    let request = Request { events: vec![event.clone()], ..Request::default() };
    let stamp = Stamp { checked_to: Position(100_000_000), heads: vec![] };
    let encoded = EncodedCommand::append(&request, &stamp);
    assert_eq!(encoded.parts(), EncodedCommand::new(&Command::Append(Append::new(request, stamp))).parts());
    assert_eq!(encoded.bytes() - event.size(), 33, "the overhead of an event");
}

#[test]
fn trailing_and_missing_bytes_are_rejected() {
    let bytes = encode_entry(&entry(vec![Command::Append(full_append())])).to_vec();
    for end in 0..bytes.len() {
        assert!(decode_entry(&bytes[..end]).is_err(), "cut at {end}");
    }
    let longer = [&bytes[..], &[0]].concat();
    assert_eq!(decode_entry(&longer), Err(DecodeError::Trailing { what: ENTRY, extra: 1 }));
    let one = encode_message(&1_u64).unwrap();
    assert!(decode_message::<u8>(&[&one[..], &[0]].concat()).is_err());
}

#[test]
fn lengths_are_checked_before_memory_is_allocated() {
    // The largest counts of commands and of events.
    let mut commands = encode_entry(&entry(vec![])).to_vec();
    commands[12..16].fill(0xff);
    assert!(matches!(decode_entry(&commands), Err(DecodeError::Short { .. })));
    let mut body = vec![0; REQUEST + 2];
    varint::encode(u64::MAX, &mut body);
    assert!(matches!(take_append::<Event>(&body, &[]), Err(DecodeError::Short { .. })));
    // A list of tags and a text of 2^63 items: bytes that abort a process without a limit.
    let huge = [253, 0, 0, 0, 0, 0, 0, 0, 0x80];
    let tags = [&[0; 18][..], &[0], &huge].concat();
    assert!(matches!(take_event(&tags), Err(DecodeError::Short { .. })));
    let kind = [&[0; 18][..], &huge].concat();
    assert!(take_event(&kind).is_err());
    assert!(decode_image::<Vec<String>>(&huge).is_err());
    assert!(decode_image::<String>(&huge).is_err());
    assert!(decode_message::<Vec<Vec<u64>>>(&huge).is_err());
}

#[test]
fn a_message_over_its_limit_is_rejected_by_both_sides() {
    let text = "x".repeat(MESSAGE_BYTES_MAX);
    let error = encode_message(&text).unwrap_err();
    assert!(error.to_string().contains("the limit message_bytes_max allows 7340032"), "{error}");
    let long = encode_image(&text);
    assert!(matches!(decode_message::<String>(&long), Err(DecodeError::Limit { .. })));
    assert_eq!(decode_image::<String>(&long).unwrap(), text);
    assert!(matches!(decode_entry(&long), Err(DecodeError::Limit { .. })));
}

fn text() -> impl Strategy<Value = String> {
    proptest::string::string_regex("[a-zé0-9=]{0,12}").unwrap()
}

fn any_event() -> impl Strategy<Value = Event> {
    let texts = || option::of(text());
    let kind = prop_oneof![Just(DataKind::None), Just(DataKind::Json), Just(DataKind::Binary)];
    (
        (any::<u128>(), text(), text(), texts(), texts(), texts(), texts(), texts(), texts()),
        (vec(text(), 0..5), vec((text(), text()), 0..3), any::<u32>(), kind, vec(any::<u8>(), 0..300)),
    )
        .prop_map(|((id, source, name, stream, key, given_id, time, content_type, schema), rest)| {
            // Some given ids are UUIDs, in lower or upper case.
            let uuid = || Uuid::from_u128(id ^ 1).to_string();
            let given_id = match id % 4 {
                0 => Some(uuid()),
                1 => Some(uuid().to_uppercase()),
                _ => given_id,
            };
            let (tags, extensions, key_id, data_kind, data) = rest;
            let (id, kind) = (Uuid::from_u128(id), name);
            Event {
                id,
                given_id,
                source,
                kind,
                stream,
                key,
                tags,
                time,
                content_type,
                schema,
                extensions,
                key_id,
                data_kind,
                data,
            }
        })
}

fn any_entry() -> impl Strategy<Value = Entry> {
    let append = (vec(any_event(), 0..6), vec((samples::criteria(), any::<u64>()), 0..3), any::<u64>());
    let append = append.prop_map(|(events, conditions, checked_to)| {
        let conditions =
            conditions.into_iter().map(|(criteria, marker)| Condition { criteria, marker: Position(marker) });
        let checked_to = Position(checked_to);
        Command::Append(Append { conditions: conditions.collect(), checked_to, events, ..full_append() })
    });
    let command = prop_oneof![append, proptest::sample::select(all_commands())];
    (any::<u64>(), any::<u32>(), vec(command, 0..6)).prop_map(|(proposed, context, commands)| Entry {
        proposed: Timestamp(proposed),
        context: ContextId(context),
        commands,
    })
}

/// Decodes the `nth` event of the append that is command `number` of the entry, and no other.
fn decode_event_at(payload: &[u8], number: usize, nth: usize) -> Result<Event, DecodeError> {
    let payload = Payload::parse(payload)?;
    let events = payload.events(number)?.ok_or(DecodeError::Missing { what: "append", number, count: 0 })?;
    events.decode(nth)
}

/// Runs every decoder of a payload on arbitrary bytes; none of them may panic.
fn read_all(bytes: &[u8]) {
    let _ = decode_entry(bytes);
    if let Ok(payload) = Payload::parse(bytes) {
        for found in payload.appends().flatten() {
            found.1.iter().for_each(drop);
        }
    }
    for (command, nth) in [(0, 0), (0, 1), (1, 0), (5, 9), (usize::MAX, usize::MAX)] {
        let _ = decode_event_at(bytes, command, nth);
    }
    assert_eq!(check_event(bytes), take_event(bytes).map(drop));
    assert_eq!(check_append(bytes, &[]), take_append::<Event>(bytes, &[]).map(drop));
    for kind in 0..=16 {
        assert_eq!(check_command(0, kind, bytes), take_command::<Event>(0, kind, bytes).map(drop));
    }
    match (decode_entry(bytes), read_entry(bytes)) {
        (Ok(entry), read) => assert_eq!(read, Ok(entry)),
        (Err(_), Err(error)) => assert!(error.is_from_a_newer_build(), "{error}"),
        (Err(_), Ok(entry)) => {
            assert!(entry.commands.iter().any(|command| matches!(command, Command::Unreadable { .. })));
        }
    }
    let _ = decode_image::<Vec<Definition>>(bytes);
    let _ = decode_message::<(Limits, Vec<DeadLetterMove>, Option<String>)>(bytes);
}

proptest! {
    #[test]
    fn an_entry_round_trips(entry in any_entry()) {
        let bytes = encode_entry(&entry);
        prop_assert_eq!(&decode_entry(&bytes).unwrap(), &entry);
        let payload = Payload::parse(&bytes).unwrap();
        for (number, command) in entry.commands.iter().enumerate() {
            prop_assert_eq!(EncodedCommand::new(command).check(), Ok(()));
            let Some(append) = command.append() else {
                prop_assert!(payload.events(number).unwrap().is_none());
                continue;
            };
            for (nth, event) in append.events.iter().enumerate() {
                prop_assert_eq!(&decode_event_at(&bytes, number, nth).unwrap(), event);
            }
        }
        let found: Vec<usize> = payload.appends().map(|found| found.unwrap().1.len()).collect();
        let appends = entry.commands.iter().filter_map(|command| Some(command.append()?.events.len()));
        prop_assert_eq!(found, appends.collect::<Vec<_>>());
    }

    #[test]
    fn random_bytes_never_panic(bytes in vec(any::<u8>(), 0..400)) {
        read_all(&bytes);
    }

    #[test]
    fn changed_bytes_never_panic(
        entry in any_entry(),
        changes in vec((any::<prop::sample::Index>(), prop_oneof![any::<u8>(), 250..=255_u8, Just(0)]), 1..6),
        cut in any::<prop::sample::Index>(),
    ) {
        let mut bytes = encode_entry(&entry).to_vec();
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        read_all(&bytes);
        read_all(&bytes[cut.index(bytes.len())..]);
        if bytes.len() > ENTRY_HEAD + ENTRY_ROW {
            read_all(&bytes[ENTRY_HEAD + ENTRY_ROW..]);
        }
        bytes.truncate(cut.index(bytes.len()));
        read_all(&bytes);
    }

    #[test]
    fn a_sample_log_round_trips(entries in samples::entries()) {
        for (.., entry, _) in &Log::new(entries).entries {
            prop_assert_eq!(&decode_entry(&encode_entry(entry)).unwrap(), entry);
        }
    }
}
