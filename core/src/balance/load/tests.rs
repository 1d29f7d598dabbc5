//! Places of limited speed, each of which shares it evenly among its segments.

use std::vec;

use proptest::prelude::*;

use super::*;

const MINUTE: u64 = 60;

struct Cluster {
    relief: Relief<usize>,
    now: Moment,
    is_automatic: bool,
    /// The events per second of each place.
    speeds: Vec<f64>,
    /// Of each segment: the events that arrive per second, those that wait, those that are done, and its place.
    rates: Vec<f64>,
    waiting: Vec<f64>,
    done: Vec<f64>,
    places: Vec<usize>,
    head: f64,
    moves: usize,
}

impl Cluster {
    /// Returns places with eight idle segments each.
    fn new(speeds: &[f64]) -> Self {
        let count = 8 * speeds.len();
        let (rates, waiting, done) = (vec![0.0; count], vec![0.0; count], vec![0.0; count]);
        let places = (0..count).map(|segment| segment % speeds.len()).collect();
        let (relief, speeds) = (Relief::default(), speeds.into());
        Self { relief, now: Moment(0), is_automatic: true, speeds, rates, waiting, done, places, head: 0.0, moves: 0 }
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.second());
    }

    /// Returns the rate at which the backlog is worked off, relative to the summed speeds.
    fn drain(&mut self) -> f64 {
        let ideal = self.waiting.iter().sum::<f64>() / self.speeds.iter().sum::<f64>();
        let mut seconds = 0.0;
        while self.waiting.iter().any(|waiting| *waiting >= 1.0) {
            self.second();
            seconds += 1.0;
        }
        ideal / seconds
    }

    fn second(&mut self) {
        self.waiting.iter_mut().zip(&self.rates).for_each(|(waiting, rate)| *waiting += rate);
        self.head += self.rates.iter().sum::<f64>();
        for (place, speed) in self.speeds.iter().enumerate() {
            let mut own: Vec<usize> = (0..self.places.len()).filter(|it| self.places[*it] == place).collect();
            own.sort_by(|a, b| self.waiting[*a].total_cmp(&self.waiting[*b]));
            let (mut left, count) = (*speed, own.len());
            for (nth, segment) in own.into_iter().enumerate() {
                let handled = self.waiting[segment].min(left / (count - nth) as f64);
                self.waiting[segment] -= handled;
                self.done[segment] += handled;
                left -= handled;
            }
        }
        self.now = self.now.after(CHECK_EVERY);
        let seen = |segment: usize| {
            let load =
                Load { backlog: self.waiting[segment] as u64, done: self.done[segment] as u64, ..Load::default() };
            (SegmentId(segment as u32), SeenSegment { place: self.places[segment], load: Some(load), is_movable: true })
        };
        let (places, segments) = ((0..self.speeds.len()).collect(), (0..self.places.len()).map(seen).collect());
        let (is_automatic, head) = (self.is_automatic, Position(self.head as u64));
        self.relief.step(self.now, Seen { is_automatic, head, places, segments });
        for (segment, place) in self.places.iter_mut().enumerate() {
            let wanted = self.relief.placed().get(&SegmentId(segment as u32)).copied();
            let wanted = wanted.unwrap_or(segment % self.speeds.len());
            self.moves += usize::from(core::mem::replace(place, wanted) != wanted);
        }
    }
}

#[test]
fn p7_a_slow_place_gives_up_its_backlog_and_gets_its_share_back_once_the_processor_is_idle() {
    let mut cluster = Cluster::new(&[320.0, 320.0, 16.0]);
    cluster.waiting.fill(1_000.0);
    let rate = cluster.drain();
    assert!(rate > 0.9, "{rate}");
    assert!(!cluster.relief.placed().is_empty());
    cluster.run(IDLE_WAIT.as_secs());
    assert!(cluster.relief.placed().is_empty());
}

#[test]
fn p7_a_slow_place_also_gives_up_a_backlog_of_few_events() {
    let mut cluster = Cluster::new(&[25.0, 25.0, 1.0]);
    cluster.waiting.fill(25.0);
    let rate = cluster.drain();
    assert!(rate > 0.7, "{rate}");
}

#[test]
fn p7_busy_segments_spread_over_the_places() {
    let mut cluster = Cluster::new(&[100.0; 8]);
    cluster.waiting.fill(100.0);
    (0..16).for_each(|nth| cluster.waiting[nth % 3 + 8 * (nth / 3)] += 1_600.0);
    let rate = cluster.drain();
    assert!(rate > 0.85, "{rate}");
}

#[test]
fn p7_nothing_moves_if_all_places_keep_up_or_are_equally_behind() {
    for rate in [10.0, 20.0] {
        let mut cluster = Cluster::new(&[100.0; 3]);
        cluster.rates.fill(rate);
        cluster.run(30 * MINUTE);
        assert_eq!((cluster.moves, cluster.relief.is_behind(cluster.now)), (0, rate > 12.5));
    }
}

#[test]
fn a_processor_with_chosen_segments_is_relieved_later() {
    for (is_automatic, patience) in [true, false].into_iter().zip(PATIENCE) {
        let mut cluster = Cluster { is_automatic, ..Cluster::new(&[320.0, 16.0]) };
        cluster.rates.fill(10.0);
        cluster.run(patience.as_secs());
        assert_eq!(cluster.moves, 0);
        cluster.run(MINUTE);
        assert!(cluster.waiting.iter().sum::<f64>() < 100.0, "{:?}", cluster.waiting);
    }
}

#[test]
fn a_segment_that_no_place_keeps_up_with_tries_few_and_a_blocked_one_none() {
    let mut cluster = Cluster::new(&[40.0; 3]);
    cluster.rates[0] = 50.0;
    cluster.run(60 * MINUTE);
    assert!((1..=2).contains(&cluster.moves), "{}", cluster.moves);
    let mut cluster = Cluster::new(&[0.0, 40.0]);
    cluster.rates[0] = 50.0;
    cluster.run(60 * MINUTE);
    assert_eq!(cluster.moves, 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn p7_under_a_load_that_the_places_can_carry_segments_settle(speeds in prop::array::uniform3(5.0..300.0f64)) {
        let mut cluster = Cluster::new(&speeds);
        cluster.rates.fill(0.7 * speeds.iter().sum::<f64>() / 24.0);
        cluster.run(5 * MINUTE);
        let backlog = cluster.waiting.iter().sum::<f64>() / speeds.iter().sum::<f64>();
        prop_assert!(backlog < 5.0, "{backlog} s wait");
        cluster.moves = 0;
        cluster.run(120 * MINUTE);
        prop_assert!(cluster.moves < 5 * 24, "{} moves in two hours", cluster.moves);
    }
}
