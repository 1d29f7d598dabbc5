//! Senders of commands, and the check of their effects. No command is repeated, and each books one cent.

use std::{collections::BTreeSet, sync::Arc};

use evener_tests::test_cluster::pause;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{
    bank::{Bank, answer, row},
    process::until,
};

const ACCOUNTS: usize = 32;
const SENDERS_PER_INSTANCE: usize = 4;

pub(super) struct Load {
    sent: Arc<Mutex<Vec<Sent>>>,
    senders: JoinSet<()>,
    stop: CancellationToken,
}

struct Sent {
    url: String,
    booking: String,
    outcome: Result<Value, String>,
}

fn account(nth: usize) -> String {
    format!("load{:02}", nth % ACCOUNTS)
}

impl Load {
    /// Sends commands for the same accounts through both instances.
    pub(super) async fn start(banks: [&Bank; 2]) -> Self {
        for nth in 0..ACCOUNTS {
            banks[0].post(&format!("accounts/{}", account(nth))).await.unwrap();
        }
        let mut load = Self { sent: Arc::default(), senders: JoinSet::new(), stop: CancellationToken::new() };
        for (sender, bank) in banks.repeat(SENDERS_PER_INSTANCE).into_iter().enumerate() {
            let (http, url, sent, stop) = (bank.http.clone(), bank.url.clone(), load.sent.clone(), load.stop.clone());
            load.senders.spawn(async move {
                for nth in (sender..).take_while(|_| !stop.is_cancelled()) {
                    let booking = format!("{sender}-{nth}");
                    let request = http.post(format!("{url}/accounts/{}/bookings/{booking}?cents=1", account(nth)));
                    // At most one command per interval, so that the projection keeps up.
                    let (outcome, ()) = tokio::join!(answer(request), pause());
                    sent.lock().push(Sent { url: url.clone(), booking, outcome });
                }
            });
        }
        load.advances(&banks).await;
        load
    }

    /// Waits until each of these instances has acknowledged 100 more commands in a row.
    pub(super) async fn advances(&self, banks: &[&Bank]) {
        let before = self.sent.lock().len();
        let has_advanced = |bank: &&Bank| {
            let sent = self.sent.lock();
            let latest = sent[before..].iter().rev().filter(|sent| sent.url == bank.url);
            latest.take_while(|sent| sent.outcome.is_ok()).count() >= 100
        };
        until("acknowledged commands", async || banks.iter().all(has_advanced)).await;
    }

    pub(super) fn errors(&self) -> Vec<String> {
        self.sent.lock().iter().filter_map(|sent| sent.outcome.clone().err()).collect()
    }

    /// Checks that each acknowledged command is stored, that none is stored twice, and that the projections agree.
    pub(super) async fn stop_and_check(self, bank: &Bank) {
        self.stop.cancel();
        self.senders.join_all().await;
        let (mut stored, mut rows, mut statements) = (BTreeSet::new(), Vec::new(), Vec::new());
        for account in (0..ACCOUNTS).map(account) {
            let bookings = bank.get(&format!("accounts/{account}/bookings")).await.unwrap();
            let bookings: Vec<String> = serde_json::from_value(bookings).unwrap();
            rows.push(row(&account, bookings.len()));
            statements.push(json!({"account": account, "events": bookings.len() + 1, "gaps": 0}));
            for booking in bookings {
                assert_eq!(stored.replace(booking), None, "it is stored twice");
            }
        }
        for Sent { booking, outcome, .. } in self.sent.lock().iter() {
            assert!(stored.contains(booking) || outcome.is_err(), "{booking} was acknowledged, and is lost");
        }
        println!("{} commands sent, {} stored", self.sent.lock().len(), stored.len());
        bank.shows("accounts?prefix=load", &rows.into()).await;
        bank.shows("statements?prefix=load", &statements.into()).await;
    }
}
