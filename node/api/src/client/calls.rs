//! The calls of a client over gRPC, and what their failures mean for a request.

use bytes::Bytes;
use evener_core::events::append::Appended;
use tokio::time::{Instant, error::Elapsed, timeout, timeout_at};

use super::{
    ATTEMPT_TIMEOUT, Client,
    access::CONNECT_TIMEOUT,
    connection::{CallError, Connection, PageStream},
    foreign_answer,
    liveness::NoAnswer,
    lost_answer, not_evener,
};
use crate::{
    api::{ReadEvents, Verb},
    connector::{root_cause, timed_out},
    error::ApiError,
};

/// The answer to each append of a batch.
type BatchAnswers = Vec<Result<Appended, ApiError>>;
/// The result of waiting for a step of a call.
type Waited<T> = Result<Result<Result<T, CallError>, Elapsed>, NoAnswer>;

impl Client {
    /// Sends a batch of `count` encoded appends to one server, and returns the answer to each.
    pub async fn append_to(
        &self,
        server: &str,
        until: Option<Instant>,
        batch: Bytes,
        count: usize,
    ) -> Result<BatchAnswers, ApiError> {
        let mut connection = self.connection(server, until).await?;
        let begun = timeout(ATTEMPT_TIMEOUT, connection.begin_appends());
        self.call_begun(server, self.answer_until(server, until, Verb::Append, begun).await).await?;
        let answers = timeout(ATTEMPT_TIMEOUT, connection.append(batch, count));
        let answers =
            self.result_of(server, Verb::Append, self.answer_until(server, until, Verb::Append, answers).await)?;
        self.servers.mark_answered(server);
        self.pool.put(connection);
        Ok(answers)
    }

    /// Starts a read or a tail on one server.
    pub(super) async fn read_from(
        &self,
        server: &str,
        until: Option<Instant>,
        request: &ReadEvents,
        may_be_short: bool,
    ) -> Result<(Connection, PageStream), ApiError> {
        let mut connection = self.connection(server, until).await?;
        let begun = timeout(ATTEMPT_TIMEOUT, connection.read(request, may_be_short));
        let pages = self.call_begun(server, self.answer_until(server, until, Verb::Read, begun).await).await?;
        self.servers.mark_answered(server);
        Ok((connection, pages))
    }

    async fn connection(&self, server: &str, until: Option<Instant>) -> Result<Connection, ApiError> {
        if let Some(connection) = self.pool.take(server, self.access_version()) {
            return Ok(connection);
        }
        let latest = Instant::now() + CONNECT_TIMEOUT;
        let opening = Box::pin(Connection::open(&self.transport, server));
        let opened = timeout_at(until.unwrap_or(latest).min(latest), opening).await;
        opened.unwrap_or_else(|_| Err(timed_out())).map_err(|error| self.connect_error(server, &error))
    }

    /// Returns the result of starting a call, which changes nothing.
    async fn call_begun<T>(&self, server: &str, waited: Waited<T>) -> Result<T, ApiError> {
        let is_broken = matches!(waited, Ok(Ok(Err(CallError::Broken(_)))));
        match self.result_of(server, Verb::Read, waited) {
            Err(error) if is_broken => {
                Err(Box::pin(not_evener::without_grpc(&self.transport, server, self.servers.ever_answered(), error))
                    .await)
            }
            result => result,
        }
    }

    /// Returns the result of a step of a call that has the effects of `verb`.
    pub(super) fn result_of<T>(&self, server: &str, verb: Verb, waited: Waited<T>) -> Result<T, ApiError> {
        let error = match waited {
            Ok(Ok(Ok(answer))) => return Ok(answer),
            Ok(Ok(Err(CallError::Refused(error)))) => {
                self.servers.mark_answered(server);
                return Err(error);
            }
            Ok(Ok(Err(CallError::Foreign(status)))) => foreign_answer(server, verb, status),
            Ok(Ok(Err(CallError::Broken(why)))) => {
                lost_answer(verb, format!("lost {server} before it had answered: {}", root_cause(&*why)))
            }
            Ok(Err(_)) => self.no_answer(server, verb, &NoAnswer(ATTEMPT_TIMEOUT)),
            Err(no_answer) => self.no_answer(server, verb, &no_answer),
        };
        self.pool.close(server);
        Err(error)
    }
}
