//! The filter for listing operations, as a query.

use super::{
    change::operation_id,
    query::{Query, push_some},
};
use crate::{api::OperationFilter, error::ApiError};

/// Parses a query.
pub(super) fn parse(text: &str) -> Result<OperationFilter, ApiError> {
    let mut query = Query::parse(text)?;
    let filter = OperationFilter {
        processor: query.text("processor")?,
        node: query.text("node")?,
        kind: query.text("kind")?,
        before: query.text("before")?.as_deref().map(operation_id).transpose()?,
        limit: query.number("limit")?,
    };
    query.finish()?;
    Ok(filter)
}

/// Encodes a query.
pub(super) fn write(filter: &OperationFilter) -> String {
    let mut query = String::new();
    push_some(&mut query, "processor", filter.processor.as_ref());
    push_some(&mut query, "node", filter.node.as_ref());
    push_some(&mut query, "kind", filter.kind.as_ref());
    push_some(&mut query, "before", filter.before);
    push_some(&mut query, "limit", filter.limit);
    query
}
