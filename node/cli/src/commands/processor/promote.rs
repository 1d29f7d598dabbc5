//! `evener processor promote`

use clap::Args;

use crate::commands::args::{ChangeArgs, name, number_from_1};
use evener::{engine::What, error::ApiError, internal::promotion::Promotion};

/// The arguments of `promote`.
#[derive(Debug, Args)]
pub(in crate::commands) struct Promote {
    /// Name of the processor
    #[arg(value_parser = name())]
    name: String,
    /// The version [default: the latest]
    #[arg(long, value_name = "N", value_parser = number_from_1::<u32>)]
    version: Option<u32>,
    /// Replace the current version at once; events that either is handling may be handled by both
    #[arg(long)]
    force: bool,
    /// Leave set-aside events with the version that is being replaced
    #[arg(long)]
    leave_letters: bool,
    /// Deliver the earlier events that only this version selects as new; also works after the promotion
    #[arg(long)]
    handle_added: bool,
    #[command(flatten)]
    changing: ChangeArgs,
}

impl Promote {
    pub(super) fn run(self) -> Result<(), ApiError> {
        let Self { name, version, force, leave_letters, handle_added, mut changing } = self;
        changing.handles_added = handle_added;
        let of = version.map(|version| format!(" to version {version}")).unwrap_or_default();
        let promotion = Promotion { version, force, leave_letters };
        changing.change(&format!("promote {name}{of}"), What::Promote(name, promotion))
    }
}
