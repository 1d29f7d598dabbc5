//! Peers that authenticate each other over the simulated network, and the files that they read.

use std::{fs, io::Cursor, path::Path, sync::Arc, time::Duration};

use evener_cluster::{
    handshake::{Authenticator, HANDSHAKE_WAIT, HandshakeError, Identity, IdentityCheck},
    sim_wire::{Settings, SimNet},
    transport::BoxedStream,
};
use evener_core::{
    access::Authority,
    common::{FeatureLevel, Incarnation, LogIndex, NodeId},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::Instant,
};
use uuid::Uuid;

use super::{
    admin_token, certificate,
    credentials::{CertificateSource, Source},
    files,
    invitation::{InvitationSecret, verify_request},
    peers::{PeerAuthenticator, Peers},
    requests::{ANSWER_BYTES_MAX, read_answer},
    roster::Roster,
};

const OWN: Authority = Authority::Own([0; 32]);

fn identity(node: u64) -> Identity {
    let incarnation = Incarnation(Uuid::from_u128(node.into()));
    Identity { cluster: None, node: Some(NodeId(node)), incarnation, level: FeatureLevel::CURRENT }
}

fn source(data: &Path, host: &str) -> Source {
    if !data.join(files::CA).exists() {
        let key = certificate::new_key().unwrap();
        files::write(data, files::CA_KEY, &key.serialize_pem()).unwrap();
        files::write(data, files::CA, &certificate::new_ca(&key).unwrap()).unwrap();
    }
    files::write(data, files::NODE_KEY, &certificate::new_key().unwrap().serialize_pem()).unwrap();
    let (ca_key, lifetime) = (data.join(files::CA_KEY), Duration::from_secs(600));
    let certificate = CertificateSource::Issued { ca_key, name: host.into(), hosts: vec![host.into()], lifetime };
    Source { ca: data.join(files::CA), key: data.join(files::NODE_KEY), certificate, peer: format!("{host}:1") }
}

/// Returns the members 1 and 2, and a node with another key and a certificate for the host of member 2.
fn nodes(authority: Authority) -> [PeerAuthenticator; 3] {
    let (data, net) = (tempfile::tempdir().unwrap(), SimNet::new(Settings::seeded(1)));
    let all = ["n1", "n2", "n2"].map(|host| (host, source(data.path(), host).load().unwrap()));
    let mut roster = Roster::empty(authority);
    for (node, (host, credentials)) in (1..=2).zip(&all) {
        roster.members.push((NodeId(node), identity(node).incarnation, format!("{host}:1")));
        roster.keys.push((identity(node).incarnation, credentials.key));
        roster.last_node = NodeId(node);
    }
    all.map(|(host, own)| {
        PeerAuthenticator(Peers::new(
            Arc::new(net.host(host)),
            data.path().into(),
            authority,
            own,
            Some(roster.clone()),
        ))
    })
}

/// Returns the client's stream, and the server's stream and check.
async fn connect(
    client: &PeerAuthenticator,
    server: &PeerAuthenticator,
) -> Result<(BoxedStream, (BoxedStream, IdentityCheck)), HandshakeError> {
    let mut listener = server.0.transport.bind("0.0.0.0:0").await.unwrap();
    let host = if certificate::names(&server.0.credentials().own.cert[0], "n1:1") { "n1" } else { "n2" };
    let at = format!("{host}:{}", listener.local_addr().unwrap().rsplit_once(':').unwrap().1);
    let (near, far) = tokio::join!(client.0.transport.connect(&at), listener.accept());
    let (near, far) = tokio::join!(client.initiate(near.unwrap(), "server"), server.respond(far.unwrap().0, "client"));
    Ok((near?.0, far?))
}

#[tokio::test(start_paused = true)]
async fn a_certificate_is_bound_to_one_member() {
    for (authority, admitted) in [(OWN, [true, false, false, false]), (Authority::External, [true, false, true, false])]
    {
        let [n1, n2, other] = nodes(authority);
        for ((client, claimed), admitted) in [(&n2, 2), (&n2, 1), (&other, 2), (&other, 1)].into_iter().zip(admitted) {
            let link = connect(client, &n1).await;
            assert_eq!(link.is_ok_and(|(_, (_, check))| check(&identity(claimed)).is_ok()), admitted);
        }
        assert_eq!(connect(&n1, &other).await.is_ok(), authority != OWN, "servers are checked too");
    }
}

#[tokio::test(start_paused = true)]
async fn the_open_link_of_a_removed_member_ends_and_an_older_roster_does_not_readmit_it() {
    for authority in [OWN, Authority::External] {
        let [n1, n2, _] = nodes(authority);
        let (mut near, (mut far, _)) = connect(&n2, &n1).await.unwrap();
        near.write_all(&[1, 2]).await.unwrap();
        n1.0.recheck.send_replace(());
        assert_eq!(far.read_u8().await.unwrap(), 1);
        let mut roster = n1.0.roster().unwrap();
        (roster.index, roster.removed_keys) = (LogIndex(1), vec![n2.0.credentials().key]);
        n1.0.adopt(roster);
        n1.0.adopt(n2.0.roster().unwrap());
        n1.0.recheck.send_replace(());
        assert!(far.read_u8().await.is_err() && connect(&n2, &n1).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_handshake_has_a_deadline_and_an_answer_a_maximum_length() {
    let ([n1, ..], (mut near, far), begun) = (nodes(OWN), tokio::io::duplex(64), Instant::now());
    near.write_all(&[22, 3]).await.unwrap();
    assert!(matches!(n1.respond(Box::new(far), "client").await, Err(HandshakeError::TimedOut { .. })));
    assert_eq!(begun.elapsed(), HANDSHAKE_WAIT);
    for (blanks, fits) in [(ANSWER_BYTES_MAX - 1, true), (ANSWER_BYTES_MAX, false)] {
        let answer = Cursor::new((" ".repeat(blanks as usize) + "1").into_bytes());
        assert_eq!(read_answer::<u8>(Box::new(answer)).await.is_ok(), fits);
    }
}

#[test]
fn a_request_to_enrol_is_useless_with_another_key() {
    let (invitation, incarnation) = (InvitationSecret::new([1; 32]), identity(2).incarnation);
    let request = InvitationSecret::parse(&invitation.line().0).unwrap().request(incarnation, &[2; 32]);
    assert_eq!(verify_request(&request, &[2; 32]), Some((invitation.id(), incarnation)));
    assert_eq!(verify_request(&request, &[3; 32]), None);
}

#[test]
fn files_from_other_editors_are_read_or_refused_with_the_cause() {
    let data = tempfile::tempdir().unwrap();
    let source = source(data.path(), "n1");
    let key = source.load().unwrap().key;
    for file in [&source.ca, &source.key] {
        fs::write(file, format!("\u{feff}{}\r\n", fs::read_to_string(file).unwrap().replace('\n', " \r\n"))).unwrap();
    }
    assert_eq!(source.load().unwrap().key, key);
    fs::write(&source.ca, b"\xff\xfe-\0").unwrap();
    assert!(source.load().unwrap_err().contains("UTF-16"));
    fs::write(&source.key, "x".repeat(31)).unwrap();
    assert!(admin_token::read(&source.key).unwrap_err().contains("at least 32"));
}

#[test]
fn a_roster_of_version_1_is_read() {
    let (data, key, id) = (tempfile::tempdir().unwrap(), [7_u8; 32], identity(1).incarnation);
    let stored = format!(
        r#"{{"version":1,"index":9,"authority":{{"Own":{key:?}}},"is_secure":true,"members":[[1,"{id}","n1:1"]],
            "last_node":2,"keys":[["{id}",{key:?}]],"removed_keys":[{key:?}]}}"#
    );
    files::write(data.path(), files::ROSTER, &stored).unwrap();
    assert_eq!(Roster::read(data.path()).unwrap().unwrap().keys, [(id, key)]);
}
