//! Mistakes in the setup, TLS, privileges, silent connections, and transactions that are left open.

use evener::{
    ContextId, Position, codes,
    stores::{EventStore, Read},
};
use evener_mongodb::MongoStore;
use mongodb::{
    Client, ClientSession,
    bson::{Document, doc},
};

use crate::mongodb::{Mongo, event, relay::Relay, request, server::until};

#[tokio::test]
#[ignore = "needs MongoDB"]
async fn a_standalone_server_is_refused_with_the_remedy() {
    let server = Mongo::standalone().await;
    let error = MongoStore::connect(&server.url("shop")).await.unwrap_err();
    assert!(error.is(&codes::DATABASE_SETUP) && error.message.contains("standalone"), "{error}");
    assert!(error.hint.contains("--replSet"));
    assert!(server.database("shop").await.list_collection_names().await.unwrap().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn silent_connections_are_replaced_even_if_the_driver_does_not_notice() {
    let servers = Mongo::replica_set(1).await;
    let direct = servers.url("shop");
    let host = direct.split('/').nth(2).unwrap();
    let (calls, changes) = (Relay::start(host.to_owned()).await, Relay::start(host.to_owned()).await);
    let options = "directConnection=true&heartbeatFrequencyMS=600000&socketTimeoutMS=1000";
    let url = |relay: &Relay| format!("mongodb://{}/shop?{options}", relay.address);
    let writer = MongoStore::connect(&url(&calls)).await.unwrap();
    let reader = MongoStore::connect(&url(&changes)).await.unwrap();
    writer.append(request([event("a", "t")])).await.unwrap();
    reader.tail(Read::default()).await.unwrap();

    calls.freeze();
    changes.freeze();
    let error = writer.head(ContextId::DEFAULT).await.unwrap_err();
    assert!(error.is(&codes::DATABASE) && error.message.contains("within 11s"), "{error}");
    assert_eq!(until(async || writer.head(ContextId::DEFAULT).await.ok()).await, Position(1));
    changes.wait_for("$changeStream", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs MongoDB"]
async fn a_user_with_one_role_connects_over_tls() {
    let servers = Mongo::secure().await;
    let url = servers.url("shop").replace("://", "://app:secret@") + "&authSource=admin";
    for (mistaken, code, cause) in [
        (url.replace("secret", "secret2"), &codes::DATABASE_ACCESS, "authSource"),
        (url.replace("secret", "secret?secret"), &codes::DATABASE_SETUP, "URL"),
        (url.replace("secret", "secret@secret"), &codes::DATABASE_SETUP, "URL"),
        (format!("{url}&tlsCRLFile=secret"), &codes::DATABASE_SETUP, "tlsCRLFile"),
        (url.replace("/shop", "/other"), &codes::DATABASE_ACCESS, "readWrite"),
        (url.replace("/shop", "/"), &codes::DATABASE_SETUP, "names no database"),
        (url.replace("ca.pem", "missing.pem"), &codes::DATABASE_SETUP, "tlsCAFile"),
        (servers.url("shop"), &codes::DATABASE_ACCESS, "authentication"),
    ] {
        let error = MongoStore::connect(&mistaken).await.unwrap_err();
        let text = format!("{error} {}", error.hint);
        assert!(error.is(code) && text.contains(cause) && !text.contains("secret"), "{mistaken}: {text}");
    }
    only_the_idle_transactions_of_a_store_are_ended(&url).await;

    let identity = Client::with_uri_str(&url).await.unwrap().database("shop").collection::<Document>("evener_store");
    identity.update_one(doc! {}, doc! { "$inc": { "version": 1 } }).await.unwrap();
    assert!(MongoStore::connect(&url).await.unwrap_err().is(&codes::OUTDATED));
}

async fn only_the_idle_transactions_of_a_store_are_ended(url: &str) {
    let store = MongoStore::connect(url).await.unwrap();
    let leave_open = async |app: &str| -> ClientSession {
        let client = Client::with_uri_str(format!("{url}&appName={app}")).await.unwrap();
        let mut session = client.start_session().await.unwrap();
        session.start_transaction().await.unwrap();
        store.append_within(&mut session, request([event(app, "t")])).await.unwrap();
        session
    };
    let mut frozen = leave_open("evener/shop").await;
    assert_eq!(store.append(request([event("a", "t")])).await.unwrap().first, Position(0));
    assert!(frozen.commit_transaction().await.is_err());

    let mut slow = leave_open("billing").await;
    let error = store.append(request([event("b", "t")])).await.unwrap_err();
    assert!(error.is(&codes::DATABASE) && error.message.contains("held a lock"), "{error}");
    slow.commit_transaction().await.unwrap();
    assert_eq!(store.tail(Read::default()).await.unwrap().events.len(), 2);
}
