//! The features of the framework that the sample uses.

use serde_json::{Value, json};

use super::{
    bank::{Bank, row},
    process::until,
};

pub(super) async fn commands_and_snapshots(bank: &Bank) {
    assert_eq!(bank.post("accounts/saver").await, Ok(json!("saver")));
    for nth in 1..=25 {
        assert_eq!(bank.post(&format!("accounts/saver/bookings/{nth}?cents=2")).await, Ok(json!(2 * nth)));
    }
    until("a snapshot", async || bank.get("accounts/saver/loaded").await.unwrap()[0] == "Account").await;
    for (path, cause) in [
        ("accounts/saver/bookings/x?cents=-51", "insufficient funds"),
        ("accounts/nobody/bookings/x?cents=1", "not found"),
        ("accounts/saver", "AXONIQ-2000"),
    ] {
        let error = bank.post(path).await.unwrap_err();
        assert!(error.contains(cause), "{path}: {error}");
    }
    assert_eq!(bank.post("accounts/saver/bookings/26?cents=-50").await, Ok(json!(0)));
}

pub(super) async fn a_saga_and_queries(writer: &Bank, reader: &Bank) {
    for path in ["accounts/t-from", "accounts/t-to", "accounts/t-from/bookings/salary?cents=100"] {
        writer.post(path).await.unwrap();
    }
    reader.shows("accounts/t-to", &row("t-to", 0)).await;
    assert!(reader.get("accounts/nobody").await.unwrap_err().contains("unknown account nobody"));

    // Only one instance owns the account's segment, and so emits the update.
    let mut subscriptions = Vec::new();
    for bank in [writer, reader] {
        let mut updates = bank.http.get(format!("{}/accounts/t-to/updates", bank.url)).send().await.unwrap();
        assert_eq!(next_line(&mut updates).await, row("t-to", 0));
        subscriptions.push(updates);
    }
    assert_eq!(writer.post("accounts/t-from/transfers/rent?cents=30&to=t-to").await, Ok(json!(70)));
    for updates in &mut subscriptions {
        assert_eq!(next_line(updates).await, row("t-to", 30));
    }
    reader.shows("accounts?prefix=t-", &json!([row("t-from", 70), row("t-to", 30)])).await;
    reader.shows("report?prefix=t-", &json!(["0 open transfers", "100 cents"])).await;
}

pub(super) async fn a_replay(bank: &Bank) {
    bank.post("accounts/old").await.unwrap();
    bank.post("accounts/old/bookings/before?cents=5").await.unwrap();
    bank.shows("accounts/old", &row("old", 5)).await;
    bank.post("replay").await.unwrap();
    bank.post("accounts/old/bookings/after?cents=2").await.unwrap();
    bank.shows("accounts/old", &json!({"account": "old", "cents": 7, "replayed": 1})).await;
}

pub(super) async fn many_calls_on_one_connection(bank: &Bank) {
    let mut accounts: Vec<String> = (0..1_000).map(|nth| format!("m{nth}")).collect();
    let updates = accounts[..500].iter().map(|account| row(account, 1)).collect();
    accounts.sort();
    assert_eq!(bank.post("load/burst?prefix=m&count=1000").await, Ok(json!(1_000)));
    bank.shows("accounts/m999", &row("m999", 0)).await;
    bank.shows("accounts?prefix=m", &accounts.iter().map(|account| row(account, 0)).collect()).await;
    assert_eq!(bank.post("load/subscriptions?prefix=m&count=500").await, Ok(updates));
}

async fn next_line(response: &mut reqwest::Response) -> Value {
    let mut line = Vec::new();
    while !line.ends_with(b"\n") {
        line.extend(response.chunk().await.unwrap().expect("the subscription stays open"));
    }
    serde_json::from_slice(&line).unwrap()
}
