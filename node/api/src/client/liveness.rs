//! Liveness checks for a server that accepts a request and does not answer. An append may wait ten seconds for a
//! majority, and the kernel accepts connections for a stopped process. So the client requests `/livez`: a working
//! server answers that immediately, however long the request takes.

use std::{future::pending, pin::pin, time::Duration};

use futures::future::select_all;
use tokio::time::{Instant, sleep, timeout_at};

use super::Client;
use crate::api::{Effect, Verb};

/// The liveness of a server is checked after this time without an answer.
pub const CHECK_AFTER: Duration = Duration::from_secs(2);
/// Like [`CHECK_AFTER`] for an append, which then reaches the next server by the time that a frozen leader has a
/// successor. The next server gets the usual time: all of them may just be slow.
const APPEND_CHECK_AFTER: Duration = Duration::from_millis(700);
/// Like [`CHECK_AFTER`] once every server has failed. The request itself may keep them busy, and would then be
/// abandoned on each in turn. The check comes earlier if an unreachable server returns.
const PATIENT_CHECK_AFTER: Duration = Duration::from_secs(8);
/// Once every server has failed, a waiting request probes the unreachable ones at this interval.
const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Like [`CHECK_AFTER`] for a tail, whose server sends an empty page every few seconds if there is no event.
pub(super) const TAIL_CHECK_AFTER: Duration = Duration::from_secs(7);
/// A live server answers within this time: it needs neither the disk nor other nodes for it.
pub(super) const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// A server that did not confirm that it is alive.
#[derive(Debug)]
pub(super) struct NoAnswer(
    /// Time without an answer.
    pub Duration,
);

impl Client {
    /// Does the same as [`answer_of`](Self::answer_of), but no longer than until `until`: if that is near, the liveness
    /// is checked earlier, so that there is time left for the next server.
    pub(super) async fn answer_until<T>(
        &self,
        server: &str,
        until: Option<Instant>,
        verb: Verb,
        work: impl Future<Output = T>,
    ) -> Result<T, NoAnswer> {
        let begun = Instant::now();
        let is_urgent = verb.entry().effect == Effect::Appends && !self.servers.has_unresponsive(CHECK_TIMEOUT);
        let check_after = if self.servers.have_all_failed() {
            PATIENT_CHECK_AFTER
        } else if is_urgent {
            APPEND_CHECK_AFTER
        } else {
            CHECK_AFTER
        };
        let Some(until) = until else { return self.answer_of(server, check_after, work).await };
        let check_after = check_after.min(until.saturating_duration_since(begun) / 4);
        let answer = timeout_at(until, self.answer_of(server, check_after, work)).await;
        answer.unwrap_or_else(|_| Err(NoAnswer(begun.elapsed())))
    }

    /// Waits for `work` of `server`. If there is another server to try, checks every `check_after` whether this one is
    /// still alive.
    pub(super) async fn answer_of<T>(
        &self,
        server: &str,
        check_after: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, NoAnswer> {
        if self.servers.len() == 1 {
            return Ok(work.await);
        }
        let (mut work, check_timeout) = (pin!(work), CHECK_TIMEOUT.min(check_after / 2));
        loop {
            let begun = Instant::now();
            let waited = tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                () = sleep(check_after) => check_after,
                () = self.return_of_another(server) => begun.elapsed(),
            };
            tokio::select! {
                done = &mut work => return Ok(done),
                is_up = self.is_up(server, check_timeout) => if !is_up {
                    return Err(NoAnswer(waited + check_timeout));
                },
            }
        }
    }

    /// Waits until an unreachable server is back, if all servers have failed; otherwise forever. An unresponsive one
    /// does not count: it may only have finished this very request.
    async fn return_of_another(&self, server: &str) {
        let mut others = self.servers.unreachable_if_all_failed();
        others.retain(|other| other != server);
        if others.is_empty() {
            return pending().await;
        }
        select_all(others.iter().map(|other| Box::pin(self.return_of(other)))).await;
    }

    async fn return_of(&self, server: &str) {
        loop {
            sleep(PROBE_INTERVAL).await;
            if self.is_up(server, CHECK_TIMEOUT).await {
                return self.servers.mark_returned(server);
            }
        }
    }

    /// Returns whether a server confirms within this time that it is alive.
    async fn is_up(&self, server: &str, within: Duration) -> bool {
        self.transport.probe(server, within).await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
        time::timeout,
    };

    use super::*;
    use crate::client::Retries;

    async fn silent_servers(count: usize) -> (Vec<TcpListener>, Vec<String>) {
        let mut listeners = Vec::new();
        for _ in 0..count {
            listeners.push(TcpListener::bind("127.0.0.1:0").await.unwrap());
        }
        let urls = listeners.iter().map(|it| format!("http://{}", it.local_addr().unwrap())).collect();
        (listeners, urls)
    }

    /// Appends to servers that are silent for five seconds after each request, and to one that is down. Returns the
    /// number of attempts.
    async fn attempts(busy: usize) -> usize {
        let (_listeners, urls) = silent_servers(busy + 1).await;
        let client = Client::connect(&urls.join(",")).unwrap().within(Duration::from_secs(60));
        let (mut retries, mut attempts) = (Retries::new(client.retry_time), 0);
        loop {
            attempts += 1;
            let server = client.server();
            let error = if server == urls[busy] {
                client.connect_error(&server, &io::Error::from(io::ErrorKind::ConnectionRefused).into())
            } else {
                let work = sleep(Duration::from_secs(5));
                match client.answer_until(&server, retries.until(), Verb::Append, work).await {
                    Ok(()) => return attempts,
                    Err(silence) => client.no_answer(&server, Verb::Append, &silence),
                }
            };
            retries.next(error, &server, &client.servers).await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_keeps_every_server_busy_succeeds_in_the_second_round() {
        for busy in [2, 1, 6] {
            assert_eq!(attempts(busy).await, busy + 2);
        }
    }

    #[tokio::test]
    async fn frozen_servers_are_left_as_soon_as_an_unreachable_one_returns() {
        let (mut listeners, urls) = silent_servers(3).await;
        let client = Client::connect(&urls.join(",")).unwrap();
        client.servers.mark_unresponsive(&urls[0]);
        client.servers.mark_unresponsive(&urls[1]);
        client.connect_error(&urls[2], &io::Error::from(io::ErrorKind::ConnectionRefused).into());
        let returned = listeners.pop().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = returned.accept().await {
                drop(stream.read(&mut [0; 1024]).await);
                drop(stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await);
            }
        });
        let waiting = client.answer_of(&urls[0], Duration::from_secs(3600), pending::<()>());
        timeout(Duration::from_secs(60), waiting).await.expect("it leaves the frozen server").unwrap_err();
        client.servers.advance(&urls[0]);
        assert_eq!(client.server(), urls[2]);
    }
}
