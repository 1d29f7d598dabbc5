//! Conditional writes, and the checksums of uploads.

use std::{io::ErrorKind, sync::Arc};

use axum::http::{HeaderMap, Method, StatusCode};
use bytes::Bytes;
use evener::object_storage::Bucket;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::net::TcpListener;

use crate::storage::s3_server::{S3Server, request, variables};

async fn create(bucket: &dyn Bucket, content: u8) -> Result<(), ErrorKind> {
    request(|reply| bucket.create("object", vec![content].into(), reply)).await.map_err(|error| error.kind())
}

#[tokio::test]
#[ignore = "needs minio"]
async fn one_of_many_writers_creates_an_object_also_under_object_lock() {
    let s3 = S3Server::start().await;
    s3.create_locked_bucket("locked").await;
    for url in ["s3://events/prefix", "s3://locked/prefix"] {
        let bucket = s3.bucket(url);
        let results = join_all((0..8).map(|nth| create(&*bucket, nth))).await;
        let winner = s3.objects(url).await["object"][0];
        let expected = (0..8).map(|nth| if nth == winner { Ok(()) } else { Err(ErrorKind::AlreadyExists) });
        assert_eq!(results, expected.collect::<Vec<_>>());
        request(|reply| bucket.put("object", "other".into(), reply)).await.unwrap();
        request(|reply| bucket.delete("object", reply)).await.unwrap();
        assert_eq!(create(&*bucket, 9).await, Ok(()));
    }
}

/// Returns a bucket on a server that requires checksums, and answers uploads with these statuses, repeating the last
/// one. An upload is stored if its status is 200 or 500.
async fn mock(statuses: &'static [u16], checksums: &str) -> Arc<dyn Bucket> {
    const ID: &str = "x-amz-meta-evener-request";
    let state = Arc::new(Mutex::new((0, HeaderMap::new())));
    let answer = move |method: Method, headers: HeaderMap, _: Bytes| async move {
        let (uploads, stored) = &mut *state.lock();
        let status = match method {
            Method::HEAD if stored.is_empty() => 404,
            Method::HEAD => 200,
            _ if !headers.contains_key("x-amz-checksum-sha256") => 400,
            _ => statuses[(statuses.len() - 1).min(*uploads)],
        };
        *uploads += usize::from(method == Method::PUT);
        if let (Some(id), 200 | 500) = (headers.get(ID), status) {
            stored.insert(ID, id.clone());
        }
        let fixed = [("etag", "\"1\""), ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")];
        (StatusCode::from_u16(status).unwrap(), stored.clone(), fixed, "x")
    };
    serve(axum::Router::new().fallback(answer), checksums).await
}

async fn serve(server: axum::Router, checksums: &str) -> Arc<dyn Bucket> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut variables = variables(&listener.local_addr().unwrap().to_string());
    variables.push(("AWS_REQUEST_CHECKSUM_CALCULATION".into(), checksums.into()));
    tokio::spawn(axum::serve(listener, server).into_future());
    evener_s3::open_with("s3://events", variables).unwrap()
}

#[tokio::test]
async fn only_the_object_of_another_request_counts_as_existing() {
    let check = async |statuses: &'static [u16], expected: Result<(), ErrorKind>| {
        let bucket = mock(statuses, "").await;
        assert_eq!(create(&*bucket, 1).await, expected, "{statuses:?}");
        if expected.is_ok() {
            assert_eq!(create(&*bucket, 1).await, Err(ErrorKind::AlreadyExists), "{statuses:?}");
        }
    };
    tokio::join!(
        check(&[200], Ok(())),
        check(&[500, 412], Ok(())),
        check(&[409, 200], Ok(())),
        check(&[409], Err(ErrorKind::Other)),
        check(&[501], Err(ErrorKind::Unsupported)),
        check(&[400], Err(ErrorKind::Unsupported)),
    );
}

#[tokio::test]
async fn uploads_have_checksums_unless_they_are_turned_off() {
    for (setting, has_checksum) in [("", true), ("when_required", false)] {
        let bucket = mock(&[200], setting).await;
        assert_eq!(request(|reply| bucket.put("object", "x".into(), reply)).await.is_ok(), has_checksum);
    }
}

/// A status and its code.
type Answer = (u16, &'static str);
const STORED: Answer = (200, "");
const INVALID: Answer = (400, "InvalidArgument");

/// Creates an object, and replaces it twice. The server's answer depends on the number of the request, and on whether
/// it has a checksum. Returns whether each upload was stored with a checksum, and whether each request had one.
async fn three_uploads(
    checksums: &str,
    rule: impl Fn(usize, bool) -> Answer + Copy + Send + Sync + 'static,
) -> (Vec<Result<bool, String>>, Vec<bool>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    let answer = move |method: Method, headers: HeaderMap, _: Bytes| async move {
        let (mut seen, has_checksum) = (seen.lock(), headers.keys().any(|name| name.as_str().contains("checksum")));
        let (status, code) = if method == Method::PUT { rule(seen.len(), has_checksum) } else { (404, "NoSuchKey") };
        seen.extend((method == Method::PUT).then_some(has_checksum));
        (StatusCode::from_u16(status).unwrap(), [("etag", "\"1\"")], format!("<Error><Code>{code}</Code></Error>"))
    };
    let (bucket, mut results) = (serve(axum::Router::new().fallback(answer), checksums).await, Vec::new());
    for upload in [Bucket::create, Bucket::put, Bucket::put] {
        let result = request(|reply| upload(&*bucket, "object", "x".into(), reply)).await;
        results.push(result.map(|()| *requests.lock().last().unwrap()).map_err(|error| error.to_string()));
    }
    (results, requests.lock().clone())
}

#[tokio::test]
async fn a_bucket_that_refuses_checksums_gets_none_until_it_requires_them() {
    for refusal in [INVALID, (403, "SignatureDoesNotMatch"), (501, "NotImplemented")] {
        let (results, requests) = three_uploads("", move |_, checked| if checked { refusal } else { STORED }).await;
        assert_eq!(results, [Ok(false), Ok(false), Ok(false)]);
        assert!(requests.ends_with(&[true, false, false, false]), "{requests:?}");
    }
    let (results, _) = three_uploads("", |nth, checked| if checked == (nth > 2) { STORED } else { INVALID }).await;
    assert_eq!(results, [Ok(false), Ok(true), Ok(true)]);
}

#[tokio::test]
async fn other_failures_do_not_turn_checksums_off() {
    let rules: [fn(usize, bool) -> Answer; 4] = [
        |_, _| (400, "BadDigest"),
        |_, _| (403, "AccessDenied"),
        |nth, _| if nth == 0 { INVALID } else { STORED },
        |nth, _| if nth == 0 { STORED } else { INVALID },
    ];
    for rule in rules {
        assert!(!three_uploads("", rule).await.1.contains(&false));
    }
    let (results, _) = three_uploads("", |nth, _| if nth < 3 { INVALID } else { STORED }).await;
    assert_eq!(results[1..], [Ok(true), Ok(true)]);
}

#[tokio::test]
async fn the_refusal_of_a_choice_names_its_variable() {
    for (setting, refused) in [("when_supported", true), ("when_required", false)] {
        for result in
            three_uploads(setting, move |_, checked| if checked == refused { INVALID } else { STORED }).await.0
        {
            assert!(result.unwrap_err().contains("AWS_REQUEST_CHECKSUM_CALCULATION"));
        }
    }
}
