//! Mistakes on the command line, which need no broker.

use std::{fs, process::Command};

use evener_cli::ReservedPort;

use crate::brokers::{EVENER, process::Process};

#[tokio::test]
async fn mistakes_are_named_without_the_password() {
    let (folder, unused) = (tempfile::tempdir().unwrap(), ReservedPort::new().unwrap());
    fs::write(folder.path().join("utf16"), b"\xff\xfea\0").unwrap();
    fs::write(folder.path().join("text"), "secret").unwrap();
    fs::write(folder.path().join("cr"), "# a comment\racks=1\r").unwrap();
    fs::write(folder.path().join("long"), vec![b'a'; (1 << 20) + 1]).unwrap();
    for (arguments, message) in [
        ("me:secret@HOST --topic t", "must begin with kafka://"),
        ("kafka://me:secret@HOST/t --topic t", "has a path"),
        ("kafka://me:secret --topic t", "invalid host or port"),
        ("amqp://HOST?password=secret --queue q", "takes no parameters"),
        ("kafka://me@HOST --topic t", "needs a user and one password"),
        ("kafka://HOST --queue q", "needs --topic"),
        ("amqp://HOST --topic t", "needs --queue"),
        ("amqp://me:secret@HOST --queue q --sasl scram-sha-256", "a Kafka user"),
        ("kafka://HOST --topic t --type=", "`type`"),
        ("kafka://HOST --topic t --broker-ca text", "if certificates are given"),
        ("kafkas://HOST --topic t --broker-ca text", "no certificate"),
        ("kafkas://HOST --topic t --broker-ca long", "longer than 1048576 bytes"),
        ("kafka://me@HOST --topic t --broker-password-file utf16", "UTF-16"),
        ("kafka://HOST --topic t --kafka-properties utf16", "UTF-16"),
        ("kafka://HOST --topic t --kafka-properties text", "line 1 of the Kafka properties has no `=`"),
        ("kafka://HOST --topic t --kafka-property topic.request.required.acks=0", "the Kafka property acks"),
        ("kafka://HOST --topic t --kafka-properties cr", "the Kafka property acks"),
        ("kafka://HOST --topic t --kafka-property acks=1", "the guarantees of the bridge depend on"),
        ("kafka://HOST --topic t --kafka-property ssl.truststore.password=secret", "ssl.truststore.password"),
        ("amqp://HOST --queue q --kafka-property linger.ms=1", "if Kafka properties are given"),
    ] {
        let mut command = Command::new(EVENER);
        let arguments = format!("bridge in b {arguments} --server http://HOST").replace("HOST", &unused.address());
        command.args(arguments.split(' ')).current_dir(&folder);
        Process::new(command).exits(2, message).await;
    }
}
