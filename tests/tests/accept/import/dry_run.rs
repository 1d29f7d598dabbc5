//! A dry run finds what the real run would refuse, as far as the file and the cluster's settings tell.

use serde_json::json;

use super::{import, one_node, refused, shown};

#[test]
fn a_dry_run_checks_the_default_limits_without_a_server() {
    let tags: Vec<_> = (0..65).map(|nth| nth.to_string()).collect();
    for (field, value, limit) in [
        ("data", "x".repeat(4_190_000), "event_bytes_max"),
        ("subject", "x".repeat(513), "name_bytes_max"),
        ("tags", "x".repeat(257), "tag_bytes_max"),
        ("tags", tags.join(","), "event_tags_max"),
        ("user", "x".repeat(4_097), "extension_bytes_max"),
    ] {
        let mut event = json!({"id": "1", "source": "/s", "type": "t"});
        event[field] = json!(value);
        refused(event.to_string(), "", &["line 1", limit, "the default limits"]);
    }
    refused("type\nt\n", "--source /s --context system", &["EV0705"]);
    refused("type\nt\n", "--source /s --context a/b", &["EV0107"]);
}

#[test]
fn p10_a_dry_run_bounds_its_wait_for_a_silent_server() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let options = format!("--source /s --timeout 200ms --server {}", silent.local_addr().unwrap());
    refused(format!("type\n{}\n", "x".repeat(513)), &options, &["name_bytes_max", "the default limits"]);
}

#[test]
fn a_dry_run_finds_an_id_with_two_contents() {
    let table = "source,id,type,n\n/a,1,t,1\n/b,1,t,2\n/a,1,t,1\n";
    assert_eq!(shown(table, "").lines().count(), 3);
    refused(format!("{table}/a,1,t,2\n"), "", &["EV0203", "line 5", "line 2 has the same id \"1\""]);
}

#[test]
fn p10_a_dry_run_lists_all_problems_up_to_a_limit() {
    let table = format!("type,subject\n,a\nt,b\nt,c,d\nt,{}\nt,\"e\n", "x".repeat(513));
    refused(table, "--source /s", &["line 2", "line 4", "line 5", "line 6", "4 problems found"]);
    let error = import(format!("type,n\n{}", ",1\n".repeat(200)), "--source /s --dry-run").unwrap_err();
    assert!(error.contains("100 problems found; the rest") && !error.contains("line 102"), "{error}");
}

#[test]
fn a_dry_run_continues_after_a_value_that_is_not_an_object() {
    let lines = "{\"type\":\"t\"}\n7\n{\"events\":[null]}\n\"text\"\n";
    refused(lines, "--source /s", &["line 2", "line 3", "line 4", "is not an object", "3 problems found"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_uses_the_limits_and_contexts_of_the_cluster() {
    let cluster = one_node().await;
    for command in [
        "cluster set-limit tag_bytes_max 16",
        "cluster set-limit name_bytes_max 1024",
        "context create a",
        "context create b",
        "context merge both a b",
    ] {
        cluster.run_ok(&command.split(' ').collect::<Vec<_>>()).await;
    }
    let options = format!("--source /s --server 127.0.0.1:1,{}", cluster.urls());
    let long = "x".repeat(600);
    refused(format!("type,tags\nt,{}\n", &long[..17]), &options, &["line 2", "tag_bytes_max allows 16"]);
    shown(format!("type,subject\nt,{long}\n"), &options);
    shown("type\nt\n", &format!("{options} --context a"));
    let file = cluster.folder().join("events.csv");
    std::fs::write(&file, "type\nt\n").unwrap();
    let output = cluster.run(&["import", file.to_str().unwrap(), "--source=/s", "--context=c", "--dry-run"]).await;
    let notes = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && notes.contains("`evener context create c`"), "{notes}");
    refused("type\nt\n", &format!("{options} --context both"), &["is merged"]);
    assert_eq!(cluster.status().await.head, 0);
}
