//! How a node deals its segments out to its workers.

use evener_core::common::SegmentId;

use super::*;

fn connect(remote: &RemoteWorkers, instance: u32) -> Connection {
    remote.connect("p", 1, Abilities { instance, ..Abilities::default() }).unwrap()
}

fn place(remote: &RemoteWorkers, segments: u32, quotas: Option<&[(u32, u64)]>) {
    let (owned, quotas) = ((0..segments).map(SegmentId).collect(), quotas.map(Vec::from));
    remote.place("p", Placement { owned, quotas, ..Placement::default() });
}

fn segments(connection: &Connection) -> Vec<u32> {
    connection.segments().into_iter().map(|segment| segment.0).collect()
}

#[tokio::test]
async fn without_quotas_segments_are_dealt_in_turn() {
    let remote = RemoteWorkers::default();
    let workers = [7, 8].map(|instance| connect(&remote, instance));
    place(&remote, 5, None);
    assert_eq!(workers.each_ref().map(segments), [vec![0, 2, 4], vec![1, 3]]);
}

#[tokio::test]
async fn a_worker_is_announced_once_and_its_connections_divide_its_quota() {
    let remote = RemoteWorkers::default();
    let workers = [7, 0, 7, 0].map(|instance| connect(&remote, instance));
    let quotas = [(0, 1), (0, 4), (7, 5)];
    place(&remote, 10, Some(&quotas));
    assert_eq!(workers.each_ref().map(|worker| segments(worker).len()), [3, 1, 2, 4]);
    assert_eq!(remote.shares("p"), quotas);
}

#[tokio::test]
async fn only_the_segments_of_a_worker_that_comes_or_goes_change_their_worker() {
    let remote = RemoteWorkers::default();
    let [first, second] = [7, 8].map(|instance| connect(&remote, instance));
    place(&remote, 6, Some(&[(7, 3), (8, 3)]));
    let third = connect(&remote, 9);
    assert_eq!([&first, &second, &third].map(segments), [vec![0, 2, 4], vec![1, 3, 5], vec![]]);
    place(&remote, 6, Some(&[(7, 2), (8, 2), (9, 2)]));
    assert_eq!([&first, &second, &third].map(segments), [[0, 2], [1, 3], [4, 5]]);
    drop(first);
    assert_eq!([&second, &third].map(segments), [[0, 1, 3], [2, 4, 5]]);
}

#[tokio::test]
async fn a_worker_gives_up_first_what_it_has_got_last() {
    let remote = RemoteWorkers::default();
    let [first, second, third] = [7, 8, 9].map(|instance| connect(&remote, instance));
    place(&remote, 6, Some(&[(7, 2), (8, 2), (9, 2)]));
    assert_eq!(segments(&first), [0, 3]);
    drop(first);
    place(&remote, 6, Some(&[(8, 3), (9, 3)]));
    let new = connect(&remote, 10);
    place(&remote, 6, Some(&[(8, 2), (9, 2), (10, 2)]));
    assert_eq!([&new, &second, &third].map(segments), [[0, 3], [1, 4], [2, 5]]);
}
