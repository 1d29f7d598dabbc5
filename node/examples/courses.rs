//! Decisions that span aggregates: a course has two seats, and a student takes one course, however many requests arrive
//! at the same time. `cargo run -p evener --example courses`.

use evener::{aggregate::DecisionError, prelude::*, tag_of};
use futures::future::try_join_all;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "student.subscribed.v1", key = course, tags(course, student))]
struct Subscribed {
    course: String,
    student: String,
}

/// The subscriptions of a course, or of a student.
#[derive(Default)]
struct Subscriptions(usize);

impl Aggregate for Subscriptions {
    type Event = Subscribed;

    fn evolve(&mut self, _: Subscribed) {
        self.0 += 1;
    }
}

/// Subscribes a student, and returns the answer. If another event of the course or the student is stored first, the
/// node reads it and decides again.
async fn subscribe(node: &Node, course: &str, student: &str) -> Result<&'static str> {
    let decide = |of_course: &Subscriptions, of_student: &Subscriptions| match (of_course.0, of_student.0) {
        (2.., _) => Err("the course is full"),
        (_, 1..) => Err("the student has a course"),
        _ => Ok([Subscribed { course: course.into(), student: student.into() }]),
    };
    let tag = tag_of::<Subscribed>();
    match node.decide_by_tags([tag.course(course), tag.student(student)], decide).await {
        Ok(_) => Ok("subscribed"),
        Err(DecisionError::Refused(why)) => Ok(why),
        Err(DecisionError::Failed(error)) => Err(error.into()),
    }
}

#[tokio::main]
async fn main() -> Result {
    let node = Node::from_env()?.start().await?;
    let requests = [("rust", "ada"), ("rust", "bob"), ("rust", "cyd"), ("art", "eve"), ("law", "eve")];
    let mut answers = try_join_all(requests.map(|(course, student)| subscribe(&node, course, student))).await?;
    answers.sort_unstable();
    println!("{}", answers.join("; "));
    node.stop().await;
    Ok(())
}

#[cfg(test)]
mod tests;

#[test]
fn both_limits_hold() -> Result {
    tests::assert_prints(main, &["subscribed; subscribed; subscribed; the course is full; the student has a course"])
}
