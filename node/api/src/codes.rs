//! All error codes, each with its class, HTTP status, hint, and page for `evener explain`.
//!
//! A code is never reused; EV0309 and EV0513 are retired. EV01 requests, EV02 events, EV03 processors, EV04 the
//! cluster, EV05 settings and start, EV06 the command line, EV07 access, EV09 the rest.

mod class;

pub use class::{Class, EXIT_CODES};

use Class::{Conflict, Invalid, Overloaded, Refused, Unauthorized, Unknown};

/// An error code.
#[derive(Debug, PartialEq, Eq)]
pub struct Code {
    /// `EV0123`.
    pub id: &'static str,
    /// Class, by what the caller can do.
    pub class: Class,
    /// HTTP status.
    pub status: u16,
    /// Meaning, in one line.
    pub title: &'static str,
    /// Next step for the caller.
    pub hint: &'static str,
    /// Explanation, shown by `evener explain`.
    pub page: &'static str,
}

impl Code {
    /// Returns the exit status of the command line for this code.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self.id {
            "EV0601" => 7,
            "EV0606" => 8,
            "EV0608" => 9,
            "EV0609" => 10,
            "EV0901" | "EV0999" => 1,
            _ => self.class.exit_code(),
        }
    }
}

/// Returns the code with exactly this id.
#[must_use]
pub fn find(id: &str) -> Option<&'static Code> {
    ALL.iter().find(|code| code.id == id).copied()
}

/// Expands a shortened id: `ev304` and `304` become EV0304. Returns any other word in upper case.
#[must_use]
pub fn full_id(word: &str) -> String {
    let word = word.trim().to_ascii_uppercase();
    let digits = word.strip_prefix("EV").unwrap_or(&word);
    match digits.parse::<u32>() {
        Ok(number) => format!("EV{number:04}"),
        Err(_) => word,
    }
}

macro_rules! codes {
    ($($name:ident = $id:literal $class:ident $status:literal $title:literal, $hint:literal, $page:literal;)*) => {
        $(
            #[doc = $title]
            pub const $name: Code = Code {
                id: $id, class: $class, status: $status, title: $title, hint: $hint, page: $page,
            };
        )*
        /// All codes, in order.
        pub const ALL: &[&Code] = &[$(&$name),*];
    };
}

codes! {
    BAD_BODY = "EV0100" Invalid 400 "the body of a request is invalid",
        "correct the body; GET /openapi.json describes it",
        "The body is not JSON, or does not have the form that this request requires. The message names the field or \
         the place in the text. Unknown fields are refused, so that a misspelt one is not silently ignored.";
    BAD_QUERY = "EV0101" Invalid 400 "a parameter of a request is unknown or malformed",
        "correct the parameter; GET /openapi.json lists them",
        "Parameters follow the `?` in the URL, percent-encoded. Lists (`types`, `tags`) are joined by commas after \
         their values have been encoded, so that a value may contain a comma.";
    BODY_TOO_LARGE = "EV0102" Invalid 413 "the body of a request is larger than the server accepts",
        "send fewer events in one request, and large payloads by reference",
        "The length is checked before anything is read. `event_bytes_max` limits one event, and `append_bytes_max` \
         all events of an append together; the JSON of an append may be up to 8 MiB, and that of a batch of appends up \
         to 16 MiB.";
    NO_SUCH_ROUTE = "EV0103" Invalid 404 "there is no such route",
        "see GET /openapi.json for all routes",
        "The server has no such route: the path may be misspelt, or belong to a newer version than the \
         server's, which `evener status` shows.";
    NO_SUCH_METHOD = "EV0104" Invalid 405 "this route does not support the method",
        "see GET /openapi.json for all routes and their methods",
        "The path exists, but does not support this method (GET, POST, DELETE): queries use GET, changes use POST or \
         DELETE.";
    BAD_EVENT = "EV0105" Invalid 400 "an event is not a CloudEvent that Evener accepts",
        "correct the event that the message names",
        "Events are JSON objects of CloudEvents 1.0: `id`, `source` and `type` are required; `subject` is the \
         stream, the extension `tags` is a comma-separated list. Payloads that are not JSON are sent as `data_base64`.";
    LIMIT = "EV0106" Invalid 413 "a request exceeds a limit",
        "make the request smaller; `evener cluster status -o json` (GET /status/cluster) shows the limits",
        "Limits are the same on all nodes and are part of the replicated state; `conditions_bytes_max` (65,536 bytes \
         for all criteria of one request combined) is the same for every cluster. The message names the limit, its \
         value and the amount requested. Nothing is stored.";
    UNKNOWN_CONTEXT = "EV0107" Invalid 404 "there is no such context",
        "`evener context list` shows the contexts, and `evener context create NAME` creates one",
        "A context is an event store with its own positions, streams and event ids. Every cluster has `default`, for \
         requests that name none, and `system`, for what Evener itself reports.";
    BODY_TOO_SLOW = "EV0108" Invalid 408 "the body of a request arrives too slowly",
        "send the body without pauses, or split it into smaller requests",
        "An incomplete body occupies memory and a connection. The request is refused after ten seconds without a byte, \
         or if it stays below 64 KiB per second for long. Nothing was changed.";
    MEDIA_TYPE = "EV0109" Invalid 415 "the body of a request has an unsupported media type",
        "send application/cloudevents+json, application/cloudevents-batch+json, or the attributes as ce-… headers",
        "CloudEvents can be sent over HTTP in three modes: structured (one event as JSON), batch (an array of them), \
         and binary (the attributes in `ce-…` headers, the data as the body, in any format). Events themselves are \
         accepted in JSON only, not in Avro, Protobuf or XML.";
    HISTORY_CHANGED = "EV0110" Refused 409 "a position belongs to another history",
        "the store was restored or replaced: read again from position 0 or from the head that `evener restore` printed",
        "The store has lost events that it had when this reader last read, and new events get their positions. To \
         continue would skip those. Only the events before the restored head are unchanged: discard what you derived \
         from later ones, and read on with history 0. The error also occurs if the address now leads to another \
         cluster, or if the history is that of another context.";
    ERASED = "EV0111" Refused 410 "a read has reached an erased event",
        "set `erased` to `stubs` to get what remains of erased events, or to `skip` to leave them out",
        "An erasure or a retention period has removed the payload of an event that the read selects, so a state that \
         is derived from the others may be wrong. Loading an aggregate and deciding fail for the same reason. \
         `conflict.position` is the event's position. A client that has no option `erased` can read from a later \
         position.";
    ONLY_STUBS = "EV0112" Refused 410 "events of an append were stored before, and have been erased",
        "leave them out, as `evener import` does; a new event needs a new id",
        "The ids belong to events that were erased or have expired. Their stubs have the same attributes, but the \
         payloads cannot be compared, and are not stored again. Nothing of the append is stored. If it repeats an \
         earlier append, that one has succeeded. `conflict.stored` lists the ids and the positions of the stubs.";
    OUTDATED_SNAPSHOT = "EV0113" Refused 409 "a snapshot does not fit its aggregate, and its events are erased",
        "save the complete state under the same name at the last event, and close the books there",
        "The aggregate has changed, and the snapshot lacks a field, has ignored a type of events, or differs from the \
         state that the remaining events give. If the last event is erased, append one first. To do without the erased \
         events, rename the aggregate's snapshots, and load it with `erased=skip`; in Rust, derive the state from a \
         read that skips them, and save it at the last event.";
    NO_FINGERPRINT = "EV0114" Invalid 400 "an idempotency key has no fingerprint",
        "send `fingerprint` with the key: any text that stands for the request's content, such as its body",
        "Without a fingerprint, a request that reuses a key for other content would succeed and store nothing. If the \
         key alone determines the content, send the key again as the fingerprint. Nothing is stored.";
    NOT_ALL_ERASED = "EV0116" Refused 409 "events that were erased before a restore may be readable",
        "read the matching events from that position on, and erase those that were imported with a new `evener erase`",
        "A repeated erasure has erased all events that it recognizes. Others may be its own too: they were imported \
         only in part, or the saved list lacks erasures. Keep clients away until you have checked them.";

    CONDITION = "EV0200" Conflict 409 "a condition of an append does not hold",
        "read again from the marker, decide again, and append with the new marker",
        "An event that matches the condition's criteria is at or after its marker: another client appended first. The \
         answer includes the position and type of the last such event. Nothing is stored.";
    REVISION = "EV0201" Conflict 409 "a stream is not at the expected revision",
        "read the stream again, decide again, and append with its new revision",
        "The stream is not at the revision that the append expects (`expect`). Nothing is stored.";
    PARTLY_STORED = "EV0202" Conflict 409 "some of an append's events are already stored, the others are not",
        "send only the new events, or repeat the previous append exactly; `evener import` does so automatically",
        "Event ids are unique in a context (P3). An append that is sent again gets the same answer. Here only some \
         of its events exist, so it is a different append. The answer lists their ids and positions.";
    OTHER_CONTENT = "EV0203" Conflict 409 "an event with this id but different content is already stored",
        "compare it with the stored event, whose position the message gives; only a different event needs a new id",
        "Event ids are unique in a context (P3). An event is identified by its id together with its source, both \
         compared byte by byte: the same id from two sources means two events, as do two ids that differ in case.";
    CHECK_TOO_OLD = "EV0204" Overloaded 503 "an append waited too long for its conditions to be checked",
        "send it again with the same ids",
        "Conditions are checked when an append arrives, and re-checked at its place in the log against a window \
         of the latest events. This append left the window before it was re-checked. Nothing is stored.";
    INVALID_APPEND = "EV0205" Invalid 400 "an append is invalid",
        "correct the event or condition that the message names; GET /openapi.json and `evener append --help` show \
         their form",
        "Each event of an append needs a type, a source, and a unique id; an append with conditions needs at least \
         one event. Nothing is stored.";
    MARKER_AHEAD = "EV0206" Invalid 400 "the marker of a condition is beyond the head of the log",
        "use the marker that a read of this cluster returned",
        "A condition fails if an event that matches is at or after its marker. With a marker beyond the head \
         it would never fail, and no read can have returned one: it is from another cluster or context, or mistyped. \
         The node catches up with the leader before it refuses. Nothing is stored.";
    TRACKED = "EV0207" Conflict 409 "this source position has already been processed",
        "read the recorded position (`evener tracking SOURCE`) and continue after it",
        "An append can record the position up to which its sender has processed an external source. The position must \
         increase, so that no part of the source is processed twice, whether by a restarted program or by two \
         concurrent ones. Nothing is stored. An append without events has no ids, so it also gets this error if an \
         earlier attempt already recorded the position.";
    BAD_SNAPSHOT = "EV0208" Invalid 400 "a snapshot is incomplete or does not match its stream",
        "save it with the `position` of the last event of the stream that it includes, as a read returned it",
        "A snapshot is the state derived from a stream up to a given event. It needs the stream, a name that includes \
         the version of its data (`account.v1`), the position of the last event that it includes, and data that is not \
         null. Later reads continue after this event, so it must belong to the stream. Nothing is stored.";

    UNDECODABLE = "EV0209" Invalid 500 "a stored event cannot be decoded as its type",
        "make the type accept it, for example with `#[serde(default)]` on a new field, and start the program again",
        "An aggregate is derived from all events of its types, including old ones. The payload of one of them does not \
         match the type in this program. If the meaning of an event changes, give it a new name, such as \
         `account.credited.v2`, and keep the previous variant.";
    OUTDATED_READ_VERSION = "EV0210" Conflict 409 "the read that a decision is based on is out of date",
        "read from the beginning again, without `for_decision`, and decide again; `decide` does so automatically",
        "Events were erased or dropped since that read, or the cluster was restored. Nothing is stored.";
    OTHER_DECISION = "EV0211" Invalid 422 "this idempotency key was used for another decision",
        "give each decision its own key; if a request creates a stream, derive the stream's name from the key",
        "A key identifies one decision within its context. A repetition must be on the same stream, or on the same \
         tags, and have the same fingerprint. Nothing is stored.";

    UNKNOWN_PROCESSOR = "EV0300" Invalid 404 "there is no such processor",
        "`evener processor list` (GET /processors) lists the existing ones",
        "A processor is identified by the name it was created with, on all nodes; case matters. It may have been \
         deleted, or never created on this cluster: check that the server (`--server`) belongs to the right one.";
    EXISTS = "EV0301" Conflict 409 "it already exists with a different definition",
        "choose another name; to change a processor, use `evener processor edit`, which keeps its progress",
        "Creating something again with the same definition is not an error. The sequencing policy, which decides which \
         segment an event belongs to, never changes silently. A processor that is deleted and created again handles \
         all events again; if its database has the progress of the deleted one, it first waits for a reset.";
    UNKNOWN_SEGMENT = "EV0302" Invalid 404 "the processor has no such segment",
        "`evener processor show NAME` (GET /processors/NAME) lists its segments",
        "Segments are numbered from 0: a processor with 16 segments has 0 to 15.";
    INVALID_CHANGE = "EV0303" Invalid 400 "the change is invalid",
        "correct what the message names, whether in the request or in the state of the cluster",
        "The request is well formed, but its values are not valid, for example a processor without \
         segments, or with more than the limit `segments_max`.";
    UNKNOWN_SEQUENCE = "EV0304" Invalid 404 "no such sequence is set aside",
        "`evener dead-letter list NAME` (GET /processors/NAME/dead-letters) lists those that are",
        "A sequence is set aside when one of its events failed. The sequencing policy decides its name: by default the \
         event's key, or its subject if it has no key. Events that have neither form one sequence, whose name is \
         empty: `--sequence ''`, or `\"sequence\":\"\"`. A sequence may have been handled in the meantime.";
    FENCED = "EV0305" Conflict 409 "the segment has another owner now",
        "read the current state; the new owner continues with the segment",
        "Tokens, dead letters and claims change only under the claim's current epoch (P4). The segment was taken over \
         in the meantime, which is not an error: `evener processor show NAME` shows its owner.";
    OUTDATED = "EV0306" Conflict 409 "the state has changed since the request was made",
        "read the current state, and repeat the request if it still applies",
        "A confirmed change is refused if it would not do what its dry run showed. Changes of ownership name the \
         version of the claims they are based on, and are refused if that has changed.";
    LIMIT_REACHED = "EV0307" Refused 422 "a limit of the cluster is reached",
        "delete what is no longer needed; `evener cluster status -o json` (GET /status/cluster) shows the limits \
         that `evener cluster set-limit` changes",
        "Limits are part of the replicated state. The message names the one that is reached.";
    UNKNOWN_OPERATION = "EV0308" Invalid 404 "no recorded operation has this id",
        "`evener operations` lists those that are recorded; older ones are dropped (`operations_max`)",
        "The latest operations of the cluster are recorded with their outcomes and reasons (`operations_max`, 1,024): \
         `evener operations`, GET /operations. One that is not among them is older, or was never made: check whether \
         it took effect. An operation that is repeated with the same id takes effect at most once while it is \
         recorded.";
    OTHER_CHANGE = "EV0310" Conflict 409 "this operation id was used for another change",
        "use a new id for every change, or none; see `evener explain EV0310`",
        "An operation is identified by its id, so that a change that is sent twice is made once. Here the id was \
         reused for a different change, and nothing was changed; the message names the first change, and `evener \
         operations show ID` (GET /operations/{id}) shows its outcome.";
    NOT_HANDLED = "EV0311" Unknown 504 "an inline processor has not handled the events of an append",
        "the events are stored: do not append them again; fix the cause that the message names",
        "An append waits until the inline processors of its program have handled its events, and one of those \
         processors is failing. The processor retries automatically. An append that is repeated with the same ids \
         stores nothing new and waits again.";
    HANDLING_FAILED = "EV0312" Refused 422 "a processor has set an event aside, or has skipped it",
        "the event is stored: do not append it again; `evener tree POSITION` shows its state",
        "The event has no effect in this processor yet. One that is set aside is retried on the processor's schedule, \
         and after the last attempt by `evener dead-letter retry`. One that was skipped is handled only after a reset, \
         and its replay emits nothing without `--as-new`.";
    REGRESSION = "EV0313" Refused 422 "the version has dead events that the current version has handled",
        "fix its handler and run `evener dead-letter retry NAME@VERSION --all`, or skip those events",
        "The promotion would replace a version that has the effects of these events with one that lacks them. A \
         promotion that is already pending waits until they are handled or skipped.";
    TABLES_NOT_CLEARED = "EV0314" Refused 422 "the reset would apply events twice to the tables of a projection",
        "pause the processor, clear the rows of the events, reset it with --tables-cleared, and resume it",
        "A reset delivers events to an exact projection again, and only a hook before the replay clears their rows. \
         Either give all workers that hook and start them, or clear the rows yourself and confirm that: with \
         --tables-cleared, with `tables_cleared` in a request, or with `ResetOptions::tables_cleared` in Rust.";

    NO_LEADER = "EV0400" Overloaded 503 "the cluster has no leader or no majority at the moment",
        "try again; if it persists, run `evener doctor`; if a majority is lost for good, see `evener restore --help`",
        "Writing needs a majority of the voting nodes. While only a minority can reach each other, nothing is \
         written; reading with `consistency=local` still works. Nothing was changed.";
    OUTCOME_UNKNOWN = "EV0401" Unknown 504 "the outcome of the request is unknown",
        "repeat it with the same ids: it then takes effect only once",
        "The connection or the leader was lost after the request was sent. Event ids and operation ids make it safe to \
         repeat; every client of Evener does so automatically.";
    OVERLOADED = "EV0402" Overloaded 503 "the server is overloaded",
        "try again after the time in the answer (`retry_after_ms`)",
        "Every queue has a bound. A request that does not fit is refused immediately instead of being answered late. \
         Nothing was changed.";
    UNKNOWN_NODE = "EV0403" Invalid 404 "no member of the cluster has this name",
        "`evener cluster status` (GET /status/cluster) lists the members",
        "Members are identified by the name they were started with (`--name`), not by their address or id. A node \
         that has left permanently is no longer a member.";
    REFUSED_BY_CLUSTER = "EV0404" Refused 422 "the cluster refuses this at the moment",
        "check the members with `evener cluster status`, restart those that are down, and try again",
        "The message names the reason. A change of members waits for the previous one, and never leaves too few \
         voters for a majority.";
    NOT_READY = "EV0405" Overloaded 503 "the server is not ready",
        "wait for it: `evener wait ready`",
        "A node answers requests once it is a member, knows a leader and has caught up with it.";
    STOPPING = "EV0406" Overloaded 503 "the server is stopping",
        "use another node; with several servers (--server URL,URL) the command line tries the next automatically",
        "The node is shutting down: it finishes running handlers, hands over its segments, and then exits. The request \
         changed nothing.";
    FAILED_NODE = "EV0407" Refused 500 "the server has stopped working",
        "do what the message or its log says, and keep its data directory; other nodes continue",
        "A write or sync to its disk failed, its log has an entry that it cannot apply, its data directory is an older \
         copy, or its log has diverged from the cluster's. A node that cannot trust its data stops working (P8). A \
         directory that has diverged may have the only copy of acknowledged events: see the runbook. A node \
         also stops if its root actor fails; its data is intact then, so restart it.";

    UNREADABLE = "EV0408" Refused 500 "events cannot be read from this server's disk",
        "use another node, and check this one's log: its stored data may be damaged",
        "A frame of the log does not match its checksum, is missing, or cannot be read from the disk. The node never \
         answers with damaged data instead (P8).";
    DISK_RESERVE = "EV0409" Overloaded 503 "not enough free disk space for more events",
        "free space on the disks that the message names, or enlarge them; appends then resume automatically",
        "Below `store.disk_reserve` a node accepts no appends, so that the rest is left for progress, claims and \
         operations. Appends stop on a node that is low on space, and on all nodes once fewer than a majority of the \
         voters are above their reserve. No part of the append is stored; `evener status` shows the free space of a \
         node.";
    DATABASE = "EV0410" Overloaded 503 "the database of an event store cannot be used",
        "check the database and its log, then repeat the request",
        "The program stores its events in a database, which did not answer or returned the error in the message. \
         Nothing was stored.";
    BUCKET = "EV0411" Overloaded 503 "a bucket cannot be used at the moment",
        "check the bucket, and the AWS variables of the process that uses it; then try again",
        "The bucket of the archive or of a backup is slow or unreachable, refuses the credentials, or returns wrong \
         bytes. Events that a node has on its disk stay readable, and processors wait for archived ones. If an object \
         is missing, `evener storage repair` takes it from a backup, and `evener storage abandon` gives it up.";
    STILL_NEEDED = "EV0413" Refused 409 "the events to erase are still needed",
        "let the processor catch up, skip the events, or delete it; `evener why NAME` shows what it waits for",
        "Closing the books and erasing by time take no event that a processor has not handled or has set aside, and no \
         record of a live process. Nothing is erased. An erasure by stream, tag or position does not wait.";

    UNKNOWN_SETTING = "EV0500" Invalid 400 "there is no such setting",
        "`evener config` lists all settings",
        "Settings come from flags, then EVENER_SECTION__KEY, then evener.toml, then defaults. Unknown ones are \
         errors, so that a misspelt one is not silently ignored.";
    BAD_SETTING = "EV0501" Invalid 400 "a setting has an invalid value",
        "correct the value: `evener config --reference` shows the type, default and purpose of each setting",
        "The message names the setting, its value, and the flag, variable or file it comes from; `evener config` \
         shows that for all settings. Durations have a unit (`500ms`, `5s`, `2m`), sizes may have one (`64KiB`, \
         `16MiB`), addresses are `host:port`.";
    SETTINGS_FILE = "EV0502" Invalid 400 "the settings file cannot be read",
        "correct the file, or name another one with --config",
        "The file is TOML: sections in brackets, `key = value` below, such as `[node]` and `name = \"n1\"`. `evener \
         config --reference` lists the possible settings. Without --config it is evener.toml in the current \
         directory, if that exists.";
    OPEN_ADDRESS = "EV0503" Refused 422 "listening on a non-loopback address is not protected",
        "add --secure (to join: --invite-file), listen on 127.0.0.1, or add --insecure-listen in a trusted network",
        "Without --secure, or with --insecure-clients, every client that reaches the address can read and write \
         everything. So any address other than loopback must be allowed explicitly.";
    WILDCARD = "EV0504" Invalid 400 "a wildcard address cannot be used by other nodes",
        "set the addresses that others use: --advertise HOST:PORT and --peer-advertise HOST:PORT",
        "A node that listens on 0.0.0.0 or [::] needs to know which address other nodes and clients use.";
    PORT_IN_USE = "EV0505" Refused 422 "cannot listen on the address",
        "stop the process that uses it, or choose another address with --listen or --peer-listen",
        "Usually another process already listens there, often an earlier node. A host name must resolve, and the \
         address must belong to this machine.";
    DATA_LOCKED = "EV0506" Refused 422 "another process uses this data directory",
        "stop the other process, or choose another directory with --data",
        "A data directory belongs to one process at a time, so that two never write the same log. Usually the other \
         process is an earlier node that is still running: `fuser -v DIR/*` shows which. A crash releases the lock.";
    OTHER_CLUSTER = "EV0507" Refused 422 "the data directory belongs to another cluster or node",
        "set --data, --join and --cluster to the same cluster",
        "Every cluster has an id, which is assigned when it is created and stored in every data directory together \
         with the name of the node.";
    EMPTIED = "EV0508" Refused 422 "a member with this name has a different data directory",
        "choose another --name; to replace that member, start this node at its address (--peer-advertise)",
        "A node whose directory was emptied or replaced has lost entries that it acknowledged, so it must not vote as \
         before. Started with its name and address, it comes back as a new member, and replaces its old membership as \
         a voter once it has copied the log. At a different address it could be another machine that was given the \
         name by mistake, so it is refused. To move a node to another machine, add the new one under another name, and \
         then remove the old one with `evener cluster leave NAME`: its vote moves in one step.";
    CLUSTER_ANSWERS = "EV0509" Refused 422 "another cluster exists at the --join addresses",
        "join it: omit --cluster",
        "With both --bootstrap and --join the node first asks these addresses, and joins their cluster if there is \
         one: a second cluster is never created by mistake.";
    NOTHING_TO_START = "EV0510" Invalid 400 "the data directory is empty, and neither --bootstrap nor --join is set",
        "create a cluster with --bootstrap, or join one with --join HOST:PORT",
        "A data directory that belongs to a cluster needs neither. An empty one needs one of them, so that a wrong \
         --data does not silently create a second cluster.";
    DAMAGED = "EV0511" Refused 422 "the stored data is damaged",
        "keep the directory; if other nodes have the data, start this one with an empty directory and --join, as a new \
         member; otherwise follow the message or restore a backup",
        "Data that was acknowledged as stored no longer matches its checksum (P8), and no other node can repair it: \
         there is none, or the file is the node's vote or identity, which only this node has. A damaged log is copied \
         from the other nodes. The node stops rather than answer with wrong data. `evener cluster verify` also reports \
         damage that other nodes can repair.";
    START = "EV0512" Refused 422 "the node could not start",
        "unless the message says what to do, check that --data is writable, has free space, and was not written by a \
         newer version; then start it again",
        "A resource that a node needs is not available; the message names it, with the operating system's reason. \
         Usually it is the data directory (owner, permissions, a full disk, a read-only mount); otherwise it is a \
         limit on threads or open files (`ulimit -a`). Or the directory is an older copy, or its log has diverged from \
         the cluster's: the message and the runbook say what to do then.";
    REMOVED = "EV0514" Refused 422 "the node was removed from its cluster",
        "to join again, start with an empty directory and --join HOST:PORT, and in a secure cluster a new \
         invitation; the cluster has all the data from the old directory",
        "A member leaves permanently (`evener cluster leave`), and its id is never used again. The directory of a \
         removed member cannot be used any more; the cluster keeps all acknowledged data, and the name can be used \
         again.";
    BACKUP_DAMAGED = "EV0515" Refused 422 "a backup is damaged",
        "use another backup; or delete the chunk that the message names, and back up into the same directory again",
        "The bytes of a file differ from those that the backup's manifest (`backup.json`) describes, or the file is \
         missing. `evener verify DIR` lists all damage. Nothing was restored. The next backup into the directory \
         copies missing files again. A tar file is read only if it is exactly as `evener backup FILE.tar` wrote it; \
         the directory that you extract from it is a backup, too. Never delete an `.origin` file, which keeps clones \
         from replacing the backups: a backup of the original cluster with `--moved` repairs it.";
    NO_BACKUP = "EV0516" Refused 422 "the directory contains no usable backup",
        "use the directory that you passed to `evener backup`, or run that command again to complete the backup",
        "A backup is a directory with the manifest `backup.json`. The manifest is missing, the first backup was \
         interrupted, or a newer version of Evener wrote it.";
    OTHER_BACKUP = "EV0517" Conflict 409 "the backup directory contains other data",
        "use a new directory, or one that holds an earlier backup of this cluster",
        "A backup is written into a new or an empty directory, or into one with an earlier backup of the same cluster, \
         which it brings up to date. This keeps a backup from overwriting an unrelated backup or a node's data \
         directory. A clone of the cluster is refused too, and needs a directory of its own. If the cluster itself has \
         moved, back up once with `--moved`, or with `BackupOptions::has_moved` in Rust.";
    NOT_EMPTY = "EV0518" Conflict 409 "the directory to restore into is not empty",
        "use a new or empty directory; clear this one only if an interrupted restore has filled it",
        "A backup is restored into an empty directory only, so that no data is overwritten or mixed. Nothing was \
         changed.";
    DATABASE_SETUP = "EV0519" Invalid 400 "the connection to the database of an event store is misconfigured",
        "correct the database URL or the setting that the message names",
        "The URL is invalid, the database or schema does not exist, TLS cannot be set up, or a pooler does not support \
         the connection's settings. Nothing was stored, and repeating the request does not help.";

    USAGE = "EV0600" Invalid 400 "the command line is wrong",
        "see `evener help COMMAND`",
        "An argument, a flag or a value is missing, unknown, or conflicts with the others, or it needs a feature that \
         this program was built without. No request was sent.";
    NO_SERVER = "EV0601" Overloaded 503 "no server answers",
        "name a running server: --server URL[,URL…] or EVENER_SERVER (`Node::connect` in a program); `evener serve` \
         restarts one with its data directory, and `evener serve --bootstrap` creates a new cluster",
        "All given servers were tried, and the message gives the reason for each: `Connection refused` means that the \
         machine is up but no process listens on that port; a timeout suggests a firewall or a wrong address. A server \
         that accepts connections but answers nothing, not even /livez, is stopped or overloaded. Nothing was changed.";
    NOT_EVENER = "EV0602" Invalid 502 "the answer is not from an Evener server",
        "check --server; the port is 4750 by default, and 4751 is for peers only",
        "The answer is not in the format that an Evener server uses. Each node has two ports: one for HTTP clients \
         (`--listen`), and one for the other nodes (`--peer-listen`).";
    BAD_LINE = "EV0603" Invalid 400 "a line of the file is not an event",
        "correct the line and run the same import again: events that are already stored are not stored twice",
        "A file to import has JSON objects, or a table with a header. `--map` names the fields of events that are not \
         CloudEvents, and `--dry-run` checks a file. The lines before this one are stored.";
    FILE = "EV0604" Invalid 400 "a file cannot be read or written",
        "check the file's name and permissions, and that it exists",
        "The message names the file and the operating system's reason. A command that writes a file \
         never replaces an existing one.";
    INTERRUPTED = "EV0605" Refused 422 "the command was interrupted",
        "run it again: events that are already stored are not stored twice",
        "The command stopped before it finished. Completed work is kept, and the message lists it.";
    WAITED = "EV0606" Refused 422 "the condition was not met within the given time",
        "fix what the message names, or wait longer with --timeout",
        "`evener wait` exits with status 8 at the timeout, and its message names what was still missing. A problem \
         that waiting cannot resolve, such as a paused processor, is reported immediately. `evener tail --timeout` \
         exits with this status if no event arrived for that time.";
    UNKNOWN_CODE = "EV0607" Invalid 400 "there is no such error code",
        "`evener explain` without a code lists all codes",
        "Codes have the form EV0123 and are never reused. A code from a newer server may be unknown to an older \
         client.";
    NOT_ALL_HANDLED = "EV0608" Refused 422 "some events were set aside or skipped instead of handled",
        "`evener dead-letter list NAME` shows what failed and why; fix the cause, then run `evener dead-letter retry \
         NAME --all`",
        "A wait for a processor to catch up waits for retries, and fails if a sequence is dead: it has had its last \
         attempt, and waits for an operator. Skipped events count only with `evener wait caught-up --strict`. \
         `evener operations` shows the events that operators skipped; the nodes' logs show those that a handler or \
         `on_error` skipped.";
    ANSWER_LOST = "EV0609" Unknown 500 "the request succeeded, but the answer could not be written to standard output",
        "do not treat this as a failure: the request succeeded; the message contains the answer",
        "The server executed the request and answered; then writing to standard output failed, for example on a full \
         disk. The command exits with status 10. It is safe to repeat it with the same id (`--id`, `--operation`), or \
         to run the same import again.";
    NOT_CONFIRMED = "EV0610" Refused 422 "a destructive change was not confirmed",
        "add --yes to confirm in advance; --dry-run shows what would be discarded",
        "Dropping, skipping, deleting and removing cannot be undone. So the command shows what would be \
         lost and asks for confirmation at the terminal; in a script, --yes confirms in advance. Nothing \
         was changed. HTTP requests need no confirmation.";
    UNHEALTHY = "EV0611" Refused 422 "the cluster needs attention",
        "read each finding before you run its command",
        "`evener doctor` exits with status 0 only if the verdict is `ok`. The settings in [health] have the \
         thresholds, and `health.ignore` accepts a kind of finding.";
    RESTORE_TOO_LARGE = "EV0612" Refused 422 "the restored log does not fit onto the disk",
        "add --to-archive s3://BUCKET/PREFIX to upload old chunks to the new cluster's archive, or use a larger disk",
        "Nothing was written. If the file system compresses files, --skip-space-check restores anyway.";
    OUT_OF_ORDER = "EV0613" Invalid 400 "an import would store events out of their order",
        "import all pages or files, the oldest first; if this order is intended, add --allow-reorder",
        "A stream grows only at its end. So an import refuses an event that is older than one before it, and an event \
         whose predecessors are missing, because those could never be added.";
    SAME_BEGINNING = "EV0614" Invalid 400 "a file without ids begins like another file",
        "if it is another file, give it its own --source; if it was edited, import only its new rows",
        "Rows without ids are recognized by their content and by the rows before them. This file has the first rows \
         of an earlier import, and then differs, so those rows may be the same events or new ones.";
    NOT_CARRIED = "EV0615" Refused 422 "timers or erasures have not reached the destination",
        "remove the cause and run the command again, or add --events-only to leave timers and erasures out",
        "An export carries timers, and a copy also carries erasures. The message says why some could not be carried. \
         The events that were stored until then stay.";

    UNAUTHORIZED = "EV0700" Unauthorized 401 "the request is not authenticated",
        "set EVENER_TOKEN or --token-file, or send `Authorization: Bearer TOKEN`; the first token is DATA/admin.token",
        "A secure node needs an access token with each request. Unknown, expired and revoked tokens get the same \
         answer. An administrator can check with `evener token list`, and issue one with `evener token create`.";
    OTHER_ORIGIN = "EV0701" Unauthorized 403 "a page from another site may not use this server",
        "use the server's own page, or a client that is not a browser",
        "A browser sends the site of a page (`Origin`). A page from another site, open in the same browser, \
         must not be able to read or write here.";
    OTHER_HOST = "EV0702" Unauthorized 403 "the request is addressed to a name that is not this node's",
        "use an address that the node listens on or advertises, or start it with the name in http.allowed_hosts \
         (--allowed-hosts)",
        "Another site can make its own name resolve to this machine (DNS rebinding), and a browser then treats its \
         page and this server as one site. So a node serves only requests whose `Host` is localhost, a loopback \
         address, the host of its listen or advertised address, or one listed in the setting http.allowed_hosts (for \
         example the name of a proxy or service).";
    EXEC_NOT_ALLOWED = "EV0703" Refused 403 "this node does not run handler programs",
        "start every node that should run them with --allow-exec (processing.allow_exec)",
        "A processor with `exec` runs a command on each node that owns one of its segments. Whoever may create \
         processors could run any command, so a node allows it only if it was started with --allow-exec. On other \
         nodes, segments of such a processor wait, show the reason, and move to a node that allows it.";
    WEBHOOK_NOT_ALLOWED = "EV0704" Refused 403 "this node does not send webhooks to that host",
        "start every node with the host in --webhook-hosts (processing.webhook_hosts)",
        "A processor with `webhook` makes each node that owns one of its segments send requests to a URL. Whoever may \
         create processors could thereby reach services that only the nodes' network can reach, such as a \
         cloud metadata service. A node sends webhooks only to the hosts that it was started with. On other nodes, \
         segments of such a processor wait, show the reason, and move to a node that allows it.";
    SYSTEM_CONTEXT = "EV0705" Refused 403 "only Evener appends to the context `system`",
        "use another context, also for an import or a copy of `system`: `evener context create NAME` makes one",
        "Alerts and audits rely on the events in `system`, so clients cannot add any. Nothing is stored.";
    DATABASE_ACCESS = "EV0706" Unauthorized 403 "the database of an event store denies access",
        "check the user and password in the database URL; for PostgreSQL also sslmode, and the server's pg_hba.conf",
        "The database or its pooler refused the login, or the role lacks a privilege. Nothing was stored, and \
         repeating the request does not help.";
    FORBIDDEN = "EV0707" Unauthorized 403 "the token does not allow this request",
        "check the context of the request (--context), or get a token with that role: see `evener token create`",
        "Whatever a token does not grant is denied. A merged context also needs the role in each of its sources, and \
         the events of `system` must be granted by name. Nothing was changed.";
    RATE = "EV0708" Overloaded 429 "the token has exceeded its rate",
        "repeat the request after `retry_after_ms`, or use a token with a higher --rate",
        "Each node accepts at most `rate` requests per second with this token. Each append in a batch or a stream \
         counts as one request. Nothing was changed.";
    NEEDS_TLS = "EV0709" Unauthorized 403 "the request needs TLS",
        "use the https:// address of a node that runs with --secure, with its DATA/tls/ca.pem in EVENER_CA",
        "A secure node refuses plaintext, and no node manages tokens or invitations without TLS. If the request \
         carried a token, others on the network may have seen it: revoke it.";
    UNKNOWN_TOKEN = "EV0710" Invalid 404 "there is no such token",
        "check the name with `evener token list`",
        "No token has this name. It may be revoked already, possibly by an earlier attempt of this request.";
    CREDENTIALS = "EV0720" Invalid 400 "a node's certificate, key or token file is not usable",
        "correct the file or the flag that the message names",
        "A secure node checks its files before it starts. Its certificate must be valid now, come from the CA in \
         --tls-ca, allow server and client authentication, and name the host of its peer address.";
    NOT_ENROLLED = "EV0721" Refused 403 "the node did not get a certificate",
        "run `evener cluster invite > FILE`, and start the node with --join and --invite-file FILE",
        "An invitation admits one node to one cluster, until it expires. Only that node can use it again, with the \
         same data directory.";
    UNTRUSTED_SERVER = "EV0740" Unauthorized 502 "the certificate of a server is not trusted",
        "name the cluster's CA with --ca FILE or EVENER_CA: it is tls/ca.pem in the data directory of a node",
        "A client accepts a certificate that is signed by the given certificate authority (CA), or else by one of its \
         machine, has not expired, and names the host in the URL. Neither the request nor the token was sent.";
    NO_TLS = "EV0741" Invalid 502 "a server with an https:// address does not speak TLS",
        "start the node with --secure, or use http:// if the cluster is meant to be without TLS",
        "A client never falls back to plaintext by itself. Neither the request nor the token was sent.";
    BAD_CREDENTIALS = "EV0742" Invalid 400 "the CA or the token of a client cannot be used",
        "check --ca and --token-file, or EVENER_CA, EVENER_TOKEN and EVENER_TOKEN_FILE",
        "A CA file has one or more certificates in PEM format, and a token file has only the token. Both are UTF-8, \
         and at most 1 MiB long.";

    NOT_YET = "EV0900" Refused 501 "this part is not implemented yet",
        "upgrade the server to this client's release",
        "The server is of an earlier release, which lacks a part that the request needs.";
    BROKEN = "EV0901" Refused 500 "a promise is broken",
        "please report it with what the command printed and the folder that it kept",
        "The demo compares the acknowledgements of its load, the events read back from each node, and what \
         the handlers wrote into their own files. These do not agree.";
    HARNESS = "EV0902" Refused 500 "the demo or the benchmark could not be run",
        "correct what the message names, or try an idle machine; a directory that it names has the nodes' logs",
        "Nodes are started as child processes on free ports of the loopback address, in a temporary directory \
         (`TMPDIR`). If that is full or slow, or the machine is busy, they may not be ready in time. The \
         message names what failed.";
    BUG = "EV0999" Refused 500 "a bug in Evener",
        "please report it with the message and the server's log",
        "Something happened that should be impossible. Acknowledged events remain stored; check whether this \
         request took effect.";
}

#[cfg(test)]
mod tests;
