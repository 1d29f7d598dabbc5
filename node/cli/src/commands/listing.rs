//! `evener streams` and `evener types`

use evener::{
    engine::{ListStreams, ListTypes, NAMES_PAGE_MAX, StreamPage, TypePage},
    error::ApiError,
};

use super::{
    Server,
    output::{after_hint, table},
};

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// List only names that begin with this
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Begin after this name
    #[arg(long, value_name = "NAME")]
    after: Option<String>,
    /// List at most this many names
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), default_value_t = 100)]
    limit: u64,
    /// Context (a separate event store): see `evener context list` [default: default]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    server: Server,
}

/// Returns as many pages of a request as the limit needs, as one whose items are in this field.
macro_rules! pages {
    ($args:ident, $request:ty => $page:ty, $items:ident) => {{
        let (mut request, mut all) = (<$request>::default(), <$page>::default());
        (request.context, request.prefix, all.next) =
            ($args.context.clone(), $args.prefix.clone(), $args.after.clone());
        loop {
            let left = $args.limit - all.$items.len() as u64;
            (request.after, request.limit) = (all.next.take(), Some(left.min(NAMES_PAGE_MAX)));
            let mut page = $args.server.get(concat!("failed to list the ", stringify!($items)), request.clone())?;
            all.$items.append(&mut page.$items);
            all.next = page.next;
            if all.next.is_none() || all.$items.len() as u64 >= $args.limit {
                break all;
            }
        }
    }};
}

impl Args {
    pub(super) fn streams(self) -> Result<(), ApiError> {
        let all = pages!(self, ListStreams => StreamPage, streams);
        let rows = all.streams.iter().map(|it| [it.stream.clone(), it.revision.to_string()]);
        self.server.format().show(&all, || self.described(["stream", "revision"], rows.collect(), all.next.as_ref()))
    }

    pub(super) fn types(self) -> Result<(), ApiError> {
        let all = pages!(self, ListTypes => TypePage, types);
        let rows = all.types.iter().map(|it| [it.kind.clone(), it.count.to_string()]);
        self.server.format().show(&all, || self.described(["type", "events"], rows.collect(), all.next.as_ref()))
    }

    fn described(&self, heads: [&str; 2], rows: Vec<[String; 2]>, next: Option<&String>) -> String {
        match (rows.is_empty(), self.prefix.is_some() || self.after.is_some()) {
            (true, true) => format!("no {} matches\n", heads[0]),
            (true, false) => format!("this context has no {}\n", heads[0]),
            _ => table(heads, rows) + &next.map_or_else(String::new, |next| after_hint(next)),
        }
    }
}
