//! Supervision: actors that fail, end or are too slow.

use std::time::Duration;

use actors::{
    Actor, ActorRef, AskError, Budget, Context, End, Failure, Reply, Setup, Spawn as _, System,
    TellError, Work, mailbox,
};
use tokio::time::timeout;

#[derive(Default)]
struct Careless {
    sum: u64,
    steps: u64,
}

enum Message {
    Add(u64),
    Fail,
    Panic,
    Stop,
    Read(Reply<(u64, u64)>),
    Drop(Reply<()>),
    Later(Duration, ActorRef<&'static str>),
    Watch(ActorRef<Self>, ActorRef<&'static str>),
    Ended(End, ActorRef<&'static str>),
}

impl Actor for Careless {
    type Message = Message;

    fn on_message(
        &mut self,
        context: &mut Context<'_, Message>,
        message: Message,
    ) -> Result<(), Failure> {
        match message {
            Message::Add(count) => self.sum += count,
            Message::Fail => return Err("as asked".into()),
            Message::Panic => panic!("as asked"),
            Message::Stop => context.stop(),
            Message::Read(reply) => reply.send((self.sum, self.steps)),
            Message::Drop(reply) => drop(reply),
            Message::Later(delay, to) => context.tell_after(&to, delay, "later")?,
            Message::Watch(other, to) => {
                context.watch(&other, move |end| Message::Ended(end, to))?;
            }
            Message::Ended(end, to) => context.tell(
                &to,
                match end {
                    End::Stopped => "stopped",
                    End::Failed => "failed",
                },
            )?,
        }
        Ok(())
    }

    fn after_batch(&mut self, _: &mut Context<'_, Message>) -> Result<Work, Failure> {
        self.steps += 1;
        Ok(if self.steps.is_multiple_of(3) { Work::Done } else { Work::More })
    }
}

fn careless(budget: u32) -> (System, ActorRef<Message>) {
    let mut system = System::new();
    let budget = Budget { restarts: budget, within: Duration::from_secs(60) };
    let actor = system.spawn(Setup::named("careless").room(64).budget(budget), Careless::default);
    (system, actor)
}

#[tokio::test]
async fn an_error_is_reported_and_the_actor_goes_on() {
    let (system, actor) = careless(0);
    actor.tell(Message::Add(2)).unwrap();
    actor.tell(Message::Fail).unwrap();
    actor.tell(Message::Add(3)).unwrap();
    assert_eq!(actor.ask(Message::Read).await.unwrap().0, 5);
    let report = system.reports().remove(0);
    assert_eq!((report.errors, report.restarts), (1, 0));
    assert_eq!(actor.ask(Message::Drop).await, Err(AskError::Dropped));
}

#[tokio::test]
async fn a_panic_costs_the_state_and_no_message() {
    let (system, actor) = careless(2);
    for message in [Message::Add(1), Message::Panic, Message::Add(10), Message::Add(20)] {
        actor.tell(message).unwrap();
    }
    assert_eq!(actor.ask(Message::Read).await.unwrap().0, 30);
    assert_eq!(system.reports()[0].restarts, 1);
}

#[tokio::test]
async fn watchers_learn_of_an_exhausted_restart_budget() {
    let (_system, actor) = careless(1);
    let (_other_system, watcher) = careless(0);
    let (observer, mut news) = mailbox("news", 4);
    watcher.tell(Message::Watch(actor.clone(), observer.clone())).unwrap();
    watcher.ask(Message::Read).await.unwrap();
    actor.tell(Message::Panic).unwrap();
    actor.tell(Message::Panic).unwrap();
    assert_eq!(news.pop().await, Some("failed"));
    assert_eq!(actor.ask(Message::Read).await, Err(AskError::Ended));
    // A late watcher is notified at once.
    watcher.tell(Message::Watch(actor, observer.clone())).unwrap();
    assert_eq!(news.pop().await, Some("failed"));
    let (_third_system, third) = careless(0);
    watcher.tell(Message::Watch(third.clone(), observer)).unwrap();
    third.tell(Message::Stop).unwrap();
    assert_eq!(news.pop().await, Some("stopped"));
}

#[tokio::test]
async fn dropping_a_system_ends_its_actors() {
    let (system, actor) = careless(0);
    let (observer, mut news) = mailbox("news", 1);
    actor.on_end(move |_| observer.tell("ended").unwrap());
    drop(system);
    let ended = timeout(testkit::DEADLINE, news.pop()).await.unwrap();
    assert_eq!(ended, Some("ended"));
    assert!(matches!(actor.tell(Message::Fail), Err(TellError::Ended(_))));
}

#[tokio::test(start_paused = true)]
async fn a_full_mailbox_hands_messages_back_and_late_ones_wait_for_room() {
    let (system, actor) = careless(0);
    let refused = (0..100).filter(|_| actor.tell(Message::Add(1)).is_err()).count();
    // The actor, on the same thread, has read nothing yet.
    assert_eq!(refused, 36);
    assert_eq!(actor.ask(Message::Read).await.unwrap().0, 64);
    assert_eq!(system.reports()[0].refused, 36);

    let (observer, mut news) = mailbox("news", 1);
    observer.tell("first").unwrap();
    let delay = Duration::from_millis(20);
    actor.tell(Message::Later(delay, observer)).unwrap();
    tokio::time::sleep(delay * 2).await;
    assert_eq!(news.pop().await, Some("first"));
    assert_eq!(news.pop().await, Some("later"));
    let traffic = system.traffic();
    assert_eq!((traffic.len(), traffic[0].messages), (1, 1));
}
