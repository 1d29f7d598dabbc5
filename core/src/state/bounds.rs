//! The bounds of a command: every text and list in it that the state keeps has a limit with a name (P10).

use alloc::string::String;

use crate::{
    command::{Admit, Begin, Change, Operate, Selection},
    common::{LimitExceeded, LimitName, Limits, Measured},
    membership::session::processors_in,
    processor::{Definition, Handler, SequencedBy, Sequencing},
};

/// Versions of one embedded processor that a process can run at the same time.
const VERSIONS_MAX: u32 = 64;

/// Checks that a name, described by `of`, is not too long.
fn name(limits: &Limits, name: &str, of: Measured) -> Result<(), LimitExceeded> {
    LimitExceeded::check(LimitName::NameBytes, limits.name_bytes_max, name.len(), || of)
}

/// Checks that the name of a sequence is not too long. It is a key or a stream, a tag, or an extension attribute.
fn sequence_name(limits: &Limits, sequence: &str) -> Result<(), LimitExceeded> {
    let Limits { name_bytes_max, tag_bytes_max, extension_bytes_max, .. } = *limits;
    let max = name_bytes_max.max(tag_bytes_max).max(extension_bytes_max);
    LimitExceeded::check(LimitName::ExtensionBytes, max, sequence.len(), || Measured::SequenceName)
}

/// Checks that a sequencing policy can be remembered.
fn sequencing(limits: &Limits, policy: &Sequencing) -> Result<(), LimitExceeded> {
    match policy {
        Sequencing::Tag(by) | Sequencing::Extension(by) | Sequencing::Function(by) => {
            name(limits, by, Measured::SequencedBy)
        }
        Sequencing::FirstOf(all) => {
            let max = limits.conditions_max;
            LimitExceeded::check(LimitName::Conditions, max, all.len(), || Measured::SequencedBys)?;
            all.iter().try_for_each(|by| match by {
                SequencedBy::Tag(by) | SequencedBy::Extension(by) | SequencedBy::Payload(by) => {
                    name(limits, by, Measured::SequencedBy)
                }
                SequencedBy::Key | SequencedBy::Stream => Ok(()),
            })
        }
        Sequencing::Components(all) => {
            let max = limits.conditions_max;
            LimitExceeded::check(LimitName::Conditions, max, all.len(), || Measured::Components)?;
            all.iter().try_for_each(|component| {
                name(limits, &component.name, Measured::ProcessorName)?;
                sequencing(limits, &component.sequencing)
            })
        }
        Sequencing::KeyElseStream | Sequencing::Stream | Sequencing::Whole | Sequencing::None => Ok(()),
    }
}

impl Operate {
    /// Checks that all of it can be remembered.
    pub(super) fn within(&self, limits: &Limits) -> Result<(), LimitExceeded> {
        let reason = self.reason.as_deref().map_or(0, str::len);
        LimitExceeded::check(LimitName::ReasonBytes, limits.reason_bytes_max, reason, || Measured::Reason)?;
        if let Some(principal) = &self.principal {
            name(limits, &principal.0, Measured::Principal)?;
        }
        self.change.within(limits)
    }
}

impl Change {
    /// Checks that all names in it can be names.
    pub(super) fn within(&self, limits: &Limits) -> Result<(), LimitExceeded> {
        match self {
            Self::Create(definition) => definition.within(limits),
            Self::Expect(peer) => name(limits, peer, Measured::PeerAddress),
            Self::DeadLetters(processor, selection, _) => {
                name(limits, processor, Measured::ProcessorName)?;
                match selection {
                    Selection::Sequence(_, text) | Selection::Caused(text) | Selection::OfType(text) => {
                        sequence_name(limits, text)
                    }
                    Selection::All | Selection::FailedBefore(_) => Ok(()),
                }
            }
            Self::Delete(processor)
            | Self::Pause(processor, _)
            | Self::Release(processor, _)
            | Self::Claim(processor, ..)
            | Self::Unpin(processor, _)
            | Self::Split(processor, _)
            | Self::Merge(processor, _)
            | Self::Move(processor, ..)
            | Self::SkipEvent(processor, ..)
            | Self::Edit(processor, _)
            | Self::EditKeeping(processor, ..)
            | Self::Throttle(processor, _)
            | Self::Scale(processor, _)
            | Self::Promote(processor, ..) => name(limits, processor, Measured::ProcessorName),
            Self::Reset(processor, _, context) | Self::ResetAsNew(processor, _, context) => {
                name(limits, processor, Measured::ProcessorName)?;
                let (max, bytes) = (limits.reset_context_bytes_max, context.as_ref().map_or(0, String::len));
                LimitExceeded::check(LimitName::ResetContextBytes, max, bytes, || Measured::ResetContext)
            }
            Self::EditDeadLetter(processor, edit) => {
                name(limits, processor, Measured::ProcessorName)?;
                sequence_name(limits, &edit.sequence.name)?;
                let (max, bytes) =
                    (limits.event_bytes_max, edit.payload.as_ref().map_or(0, |payload| payload.data.len()));
                LimitExceeded::check(LimitName::EventBytes, max, bytes, || Measured::EditedPayload)
            }
            Self::CreateContext(context) | Self::DeleteContext(context) => name(limits, context, Measured::ContextName),
            Self::MergeContexts(context, sources) => {
                let mut names = [context].into_iter().chain(sources);
                names.try_for_each(|context| name(limits, context, Measured::ContextName))
            }
            Self::SetLimits(_) | Self::SetLimit(..) | Self::Leave(_) | Self::Lead(..) | Self::Drain(..) => Ok(()),
        }
    }
}

impl Definition {
    /// Checks that the state can keep it.
    pub(super) fn within(&self, limits: &Limits) -> Result<(), LimitExceeded> {
        name(limits, &self.name, Measured::ProcessorName)?;
        if let Handler::Exec(command) | Handler::Webhook(command) | Handler::WebhookBatch(command, _) = &self.handler {
            let max = limits.exec_bytes_max;
            LimitExceeded::check(LimitName::ExecBytes, max, command.len(), || Measured::ProcessorCommand)?;
        }
        sequencing(limits, &self.sequencing)?;
        self.criteria.within(limits)?;
        let items = self.criteria.0.iter();
        let texts = items.flat_map(|item| item.types.iter().chain(&item.tags)).map(String::len).sum::<usize>();
        LimitExceeded::check(LimitName::DefinitionBytes, limits.definition_bytes_max, texts, || {
            Measured::ProcessorTexts
        })
    }
}

impl Admit {
    /// Checks that it can be a member's.
    pub(super) fn within(&self, limits: &Limits) -> Result<(), LimitExceeded> {
        name(limits, &self.name, Measured::MemberName)?;
        name(limits, &self.peer, Measured::PeerAddress)?;
        name(limits, &self.http, Measured::HttpAddress)
    }
}

impl Begin {
    /// Checks that it can be a member's.
    pub(super) fn within(&self, limits: &Limits) -> Result<(), LimitExceeded> {
        name(limits, &self.peer, Measured::PeerAddress)?;
        name(limits, &self.http, Measured::HttpAddress)?;
        let count = processors_in(&self.capabilities).count();
        LimitExceeded::check(LimitName::Processors, limits.processors_max, count, || Measured::Capabilities)?;
        for (processor, versions) in &self.capabilities {
            name(limits, processor, Measured::ProcessorName)?;
            LimitExceeded::check(LimitName::Versions, VERSIONS_MAX, versions.len(), || Measured::Versions)?;
        }
        Ok(())
    }
}
