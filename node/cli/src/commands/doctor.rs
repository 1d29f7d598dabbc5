//! `evener doctor`

use evener::{
    codes,
    engine::{Finding, GetHealth, Health},
    error::ApiError,
    internal::printable::printable,
};

use super::{Server, output::wrapped};

/// Shows the verdict.
pub(super) fn show(server: &Server) -> Result<(), ApiError> {
    let health = server.get("failed to check the cluster", GetHealth::default())?;
    server.format().show(&health, || text(&health))?;
    match health.verdict.as_str() {
        "ok" => Ok(()),
        verdict => Err(ApiError::new(&codes::UNHEALTHY, format!("the verdict is {verdict}"))),
    }
}

/// Formats the verdict and its findings. A remedy is never wrapped, so that it can be pasted.
pub(super) fn text(health: &Health) -> String {
    let finding = |Finding { severity, code, subject, message, remedy, last_resort, blame, detail, .. }: &Finding| {
        let last = last_resort.as_ref().map(|command| format!("  only as a last resort:\n    {command}\n"));
        let last = last.unwrap_or_default();
        let blame = blame.as_ref().map(|blame| format!(" (blame: {blame})")).unwrap_or_default();
        let detail = detail.as_ref().map(|detail| format!("  > {}\n", printable(detail))).unwrap_or_default();
        format!(
            "\n{severity} {code}: {subject}{blame}\n{}{detail}    {remedy}\n{last}",
            wrapped(&format!("{message}\n"))
        )
    };
    wrapped(&format!("{}: {}\n", health.verdict, health.summary))
        + &health.findings.iter().map(finding).collect::<String>()
}
