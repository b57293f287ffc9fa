//! Liveness checks after the regions have converged: sessions continue, a second region with a name
//! in use is rejected, and every remaining coin can be spent.

use core::time::Duration;

use geo::actors::{Answer, Answers, Operation, QueryMessage, Refusal};
use geo_core::Session;
use sim::Violation;
use stdx::NodeId;

use crate::clients::ACCOUNT;
use crate::disasters::{OTHER_STORE, OTHER_STORE_KEY};
use crate::node::{LOG, Node, Start, members};
use crate::run::{Run, Task};

/// The machine on which a member's name is used a second time.
const DUPLICATE: NodeId = NodeId::new(9);

/// Attempts at one request, and the time for each.
const ATTEMPTS: usize = 60;
const ATTEMPT: Duration = Duration::from_millis(500);

impl Run<'_> {
    pub(crate) fn check_aftermath(&mut self) -> Result<(), Violation> {
        let all = members(&mut self.world);
        let (first, last) = (all[0], all[all.len() - 1]);
        self.check_separation(first)?;
        for session in self.clients.sessions() {
            let read = Operation::Get("k0".into());
            self.retry_until_ok("sessions continue", last, &session, &read)?;
        }
        if self.scenario.seed.is_multiple_of(4) && all.len() > 1 {
            self.check_namesake(first, last)?;
        }
        let (property, fresh) = ("every coin can be spent", Session::default());
        let balance =
            self.retry_until_ok(property, last, &fresh, &Operation::Balance(ACCOUNT.into()))?;
        let Answer::Balance(balance) = balance else {
            panic!("a balance is answered with {balance:?}");
        };
        let spend = Operation::Spend(ACCOUNT.into(), balance.total, true);
        self.retry_until_ok(property, last, &fresh, &spend)?;
        if self.scenario.seed % 16 == 15 && all.len() > 1 {
            self.check_reunion([first, last])?;
        }
        if self.scenario.seed % 4 == 2 {
            self.check_expiry()?;
        }
        Ok(())
    }

    fn check_separation(&mut self, member: NodeId) -> Result<(), Violation> {
        let read = Operation::Get(OTHER_STORE_KEY.into());
        let property = "stores stay apart";
        let found = self.retry_until_ok(property, member, &Session::default(), &read)?;
        let other = self.world.act(OTHER_STORE, Node::health);
        let peers = other.map_or(0, |health| health.status.peers.len());
        if found != Answer::Value(None) || peers > 0 {
            let detail = format!("its key is {found:?} here, and it has {peers} peers");
            return Err(Violation::new(property, detail));
        }
        Ok(())
    }

    /// Starts a second region named like `original`, empty or from a copy of its disk.
    fn check_namesake(&mut self, original: NodeId, other: NodeId) -> Result<(), Violation> {
        let property = "a name is used once";
        let mut start = Start::alone(original, self.scenario);
        let variant = self.scenario.seed / 4 % 3;
        start.joins = vec![if variant == 0 { original } else { other }];
        let log = self.world.disk(original).expect("it exists").read(LOG).1.to_vec();
        self.world.add_host(DUPLICATE, start);
        if variant == 2 {
            let disk = self.world.disk(DUPLICATE).expect("it exists");
            disk.replace(LOG, &log).expect("the disk is empty");
        }
        self.world.schedule(Duration::ZERO, Task::Start(DUPLICATE));
        let spend = Operation::Spend(ACCOUNT.into(), 0, false);
        let mut outcome = None;
        for _ in 0..16 {
            outcome = self.attempt(DUPLICATE, &Session::default(), &spend)?;
            if matches!(outcome, Some(Ok(_))) {
                return Err(Violation::new(property, "the second region spends"));
            }
        }
        if !matches!(outcome, Some(Err(Refusal::NameTaken))) {
            let detail = format!("the second region answers {outcome:?}");
            return Err(Violation::new(property, detail));
        }
        self.world.crash(DUPLICATE);
        self.retry_until_ok(property, original, &Session::default(), &spend).map(drop)
    }

    /// Repeats a request until it succeeds.
    pub(crate) fn retry_until_ok(
        &mut self,
        property: &'static str,
        region: NodeId,
        session: &Session,
        operation: &Operation,
    ) -> Result<Answer, Violation> {
        let mut outcome = None;
        for _ in 0..ATTEMPTS {
            outcome = self.attempt(region, session, operation)?.or(outcome);
            if let Some(Ok((mut answers, _))) = outcome {
                return Ok(answers.remove(0));
            }
        }
        let health = self.world.act(region, Node::health);
        let detail = format!("{operation:?} at {region} gets {outcome:?}; {session:?}; {health:?}");
        Err(Violation::new(property, detail))
    }

    fn attempt(
        &mut self,
        region: NodeId,
        session: &Session,
        operation: &Operation,
    ) -> Result<Option<Answers>, Violation> {
        let mut answer = self.world.act(region, |node, context| {
            // An attempt can succeed after it was abandoned.
            let pays = matches!(operation, Operation::Spend(_, 1.., _));
            let serve = |batch| QueryMessage::Serve(batch, pays.then(|| "the rest".into()));
            node.ask(context, 0, session.clone(), vec![operation.clone()], serve)
        });
        let mut poll = || answer.as_mut().and_then(|answer| answer.try_recv().ok());
        let early = poll();
        if !matches!(early, Some(Ok(_))) {
            self.step_until(self.world.now().after(ATTEMPT), false)?;
        }
        Ok(early.or_else(poll))
    }
}
