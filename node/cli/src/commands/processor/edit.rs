//! `evener processor edit`

use clap::Args;
use evener_core::{events::Criteria, processor::OnError};

use super::create::{headers, on_error};
use crate::commands::args::{ChangeArgs, name, number_from_1};
use evener::{
    engine::What,
    error::ApiError,
    internal::{definition::RetryFields, definition_edit::EditFields},
};

/// The arguments of `edit`.
#[derive(Debug, Args)]
pub(in crate::commands) struct Edit {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// Handler program: see `evener processor create --help`
    #[arg(long, value_name = "CMD")]
    exec: Option<String>,
    /// URL to which events are posted
    #[arg(long, value_name = "URL", conflicts_with = "exec")]
    webhook: Option<String>,
    /// Maximum number of events in one request to the webhook
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>, conflicts_with = "exec")]
    webhook_batch: Option<u32>,
    /// Set a header of the requests to the webhook (repeatable); 'NAME:' removes it
    #[arg(long, value_name = "NAME: VALUE", conflicts_with = "exec")]
    webhook_header: Vec<String>,
    /// Number of events of a segment that are handled at the same time: see `evener processor create --help`
    ///
    /// With 1, a webhook is no longer automatic, and keeps its segments.
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    concurrency: Option<u32>,
    /// Only events of this type (repeatable: any of the types); replaces the types, and keeps the tags
    #[arg(long = "type", value_name = "TYPE")]
    types: Option<Vec<String>>,
    /// Only events with exactly this tag (repeatable: all of the tags); replaces the tags, and keeps the types
    #[arg(long = "tag", value_name = "TAG")]
    tags: Option<Vec<String>>,
    /// Events of every type; keeps the tags
    #[arg(long, conflicts_with = "types")]
    any_type: bool,
    /// Events with any tags or none; keeps the types
    #[arg(long, conflicts_with = "tags")]
    any_tags: bool,
    /// All events, whatever their type and tags
    #[arg(long, conflicts_with_all = ["types", "tags", "any_type", "any_tags"])]
    all_events: bool,
    /// Action for an event that keeps failing: set-aside, stop or skip
    #[arg(long, value_name = "WHAT", value_parser = on_error)]
    on_error: Option<OnError>,
    /// Time for one attempt at an event, from 100ms to 24h
    #[arg(long, value_name = "TIME")]
    deadline: Option<String>,
    /// Delay after the first failure
    #[arg(long, value_name = "TIME")]
    retry_first: Option<String>,
    /// Maximum delay between attempts
    #[arg(long, value_name = "TIME")]
    retry_max: Option<String>,
    /// Maximum number of attempts
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    retry_attempts: Option<u32>,
    /// Always refused; the error says what to do instead
    #[arg(long, hide = true)]
    sequencing: Option<String>,
    /// Always refused; the error says what to do instead
    #[arg(long, hide = true)]
    segments: Option<String>,
    /// Always refused; the error says what to do instead
    #[arg(long, hide = true)]
    start: Option<String>,
    #[command(flatten)]
    changing: ChangeArgs,
}

impl Edit {
    pub(super) fn run(mut self) -> Result<(), ApiError> {
        self.changing.new_deadline = self.deadline.as_deref().map(evener::internal::deadline::parse).transpose()?;
        let retry = RetryFields { first: self.retry_first, max: self.retry_max, attempts: self.retry_attempts };
        let fields = EditFields {
            exec: self.exec,
            webhook: self.webhook,
            webhook_batch: self.webhook_batch,
            webhook_headers: headers(&self.webhook_header)?,
            concurrency: self.concurrency,
            types: self.types.or_else(|| self.any_type.then(Vec::new)),
            tags: self.tags.or_else(|| self.any_tags.then(Vec::new)),
            criteria: self.all_events.then_some(Criteria::ANY),
            on_error: self.on_error,
            retry: Some(retry),
            sequencing: self.sequencing.map(Into::into),
            segments: self.segments.map(Into::into),
            start: self.start.map(Into::into),
            context: None,
        };
        let (edit, kept) = fields.edit()?;
        self.changing.kept = kept;
        let what = What::EditProcessor(self.name.clone(), edit);
        self.changing.change(&format!("edit {}", self.name), what)
    }
}
