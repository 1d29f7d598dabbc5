//! Workers that miss deadlines.

use tokio::time::sleep;

use super::*;

const DEADLINE: Duration = Duration::from_secs(2);

impl Node {
    fn connect_named(&self, instance: u32) -> Connection {
        let abilities = Abilities { cancels: true, name: format!("w{instance}"), instance, ..Abilities::default() };
        self.workers.connect("p", 10, abilities).unwrap()
    }

    fn handle_timed(&self, delivery: Delivery) -> (JoinHandle<Verdict>, Timing) {
        let timing = Timing::new(Some(DEADLINE));
        (self.handle(Delivery { timing: timing.clone(), ..delivery }), timing)
    }

    fn announced(&self, placement: Placement) -> (u16, u16, Vec<u32>) {
        let announced = self.workers.place("p", placement);
        (announced.workers, announced.stand_ins, announced.overdue)
    }
}

impl Connection {
    async fn cancelled(&mut self) -> u64 {
        let (number, Task::Cancel(_)) = self.next().await.unwrap() else { panic!("it is no cancellation") };
        number
    }

    async fn gets_nothing(&mut self) {
        assert!(timeout(DEADLINE / 2, self.next()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn p5_an_attempt_is_cancelled_and_abandoned_at_its_deadline_unless_that_is_extended() {
    let (node, begun) = (Node::new(), Instant::now());
    let mut worker = node.connect_named(1);
    let (verdict, timing) = node.handle_timed(delivery(0, 7));
    let (number, got) = worker.event().await;
    assert_eq!(got.timing.allowed, Some(DEADLINE));
    worker.extend(number, DEADLINE * 3);
    worker.extend(number, DEADLINE / 2);
    assert_eq!((worker.cancelled().await, begun.elapsed()), (number, DEADLINE * 3));
    assert_eq!(verdict.await.unwrap(), Verdict::retry(missed("worker w1", DEADLINE * 3)));
    assert!(timing.is_abandoned() && !worker.is_idle());
    assert!(worker.handled(number) && worker.is_idle(), "a late answer does not end the call");
}

#[tokio::test(start_paused = true)]
async fn p5_an_attempt_is_abandoned_with_its_connection_and_cancelled_with_its_claim() {
    let node = Node::new();
    let mut worker = node.connect_named(1);
    let (moved, _) = node.handle_timed(delivery(0, 7));
    let (number, _) = worker.event().await;
    moved.abort();
    assert_eq!(worker.cancelled().await, number);
    let (lost, timing) = node.handle_timed(delivery(1, 7));
    worker.event().await;
    drop(worker);
    assert!(matches!(lost.await.unwrap(), Verdict::Retry { .. }) && timing.is_abandoned());
}

#[tokio::test(start_paused = true)]
async fn p6_a_hung_worker_gets_nothing_until_it_answers() {
    let node = Node::new();
    let (mut hung, mut healthy) = (node.connect_named(1), node.connect_named(2));
    let (missed, _) = node.handle_timed(delivery(0, 7));
    let (number, _) = hung.event().await;
    missed.await.unwrap();
    hung.cancelled().await;
    assert_eq!(node.announced(Placement::default()), (1, 0, vec![1]));
    for position in [7, 8] {
        let (verdict, _) = node.handle_timed(delivery(0, position));
        let (number, _) = healthy.event().await;
        healthy.handled(number);
        assert_eq!(verdict.await.unwrap(), Verdict::Handled);
    }
    hung.gets_nothing().await;
    hung.handled(number);
    assert_eq!(node.announced(Placement::default()), (2, 0, vec![]));
    let _next = node.handle_timed(delivery(0, 9));
    hung.event().await;
}

#[tokio::test(start_paused = true)]
async fn p6_a_worker_that_answers_only_cancellations_rests() {
    let node = Node::new();
    let (mut hung, _healthy) = (node.connect_named(1), node.connect_named(2));
    let _missed = node.handle_timed(delivery(0, 7));
    hung.event().await;
    let number = hung.cancelled().await;
    hung.answer(number, Reply::Verdict(Verdict::retry("cancelled")));
    assert_eq!(node.announced(Placement::default()), (1, 0, vec![1]));
    sleep(DEADLINE * 3).await;
    assert_eq!(node.announced(Placement::default()), (2, 0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn p6_the_only_worker_gets_other_sequences_and_uses_no_attempts_if_all_hang() {
    let node = Node::new();
    let mut only = node.connect_named(1);
    let (missed, _) = node.handle_timed(delivery(0, 7));
    only.event().await;
    only.cancelled().await;
    missed.await.unwrap();
    assert_eq!(node.announced(Placement::default()), (1, 1, vec![1]));
    let again = node.handle_timed(Delivery { is_set_aside: true, ..delivery(0, 7) }).0.await.unwrap();
    assert!(matches!(&again, Verdict::Unable { cause, .. } if cause.contains("hung worker, w1")), "{again:?}");
    let (probe, timing) = node.handle_timed(delivery(0, 8));
    assert_eq!(only.event().await.1.stored.position, Position(8));
    assert!(matches!(probe.await.unwrap(), Verdict::Unable { .. }) && timing.is_abandoned());
    assert_eq!(node.announced(Placement::default()), (0, 0, vec![1]));
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_hung_on_another_node_or_silent_is_not_used() {
    let node = Node::new();
    let worker = node.connect_named(1);
    let hung = |is_responsive_elsewhere| Placement {
        is_responsive_elsewhere,
        hung_elsewhere: [1].into(),
        ..Placement::default()
    };
    assert_eq!([node.announced(hung(true)), node.announced(hung(false))], [(0, 0, vec![]), (1, 1, vec![])]);
    worker.set_silent(true);
    assert_eq!(node.announced(Placement::default()), (0, 0, vec![]));
    worker.set_silent(false);
    assert_eq!(node.announced(Placement::default()), (1, 0, vec![]));
}

#[tokio::test(start_paused = true)]
async fn workers_without_names_are_numbered_for_each_address() {
    let node = Node::new();
    let from = |host: u8| Abilities { address: Some([10, 0, 0, host].into()), ..Abilities::default() };
    let [first, _second, _third] = [1, 1, 2].map(|host| node.workers.connect("p", 1, from(host)));
    drop(first);
    let _again = node.workers.connect("p", 1, from(1));
    let names: Vec<_> = node.workers.list("n1").into_iter().map(|worker| worker.name).collect();
    assert_eq!(names, ["10.0.0.1#2", "10.0.0.2#1", "10.0.0.1#1"]);
}
