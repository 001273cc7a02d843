//! Generated sequences of calls, on Meridian and the real server in lockstep.
//!
//! After each step, both must have given the same answer, and must come to show the same state. If `known.rs` does not explain a
//! difference, the sequence is shrunk, and printed as a script. After a known difference, it goes on if the states still agree.
//!
//! `SEQUENCES_FROM` is the first seed, and `SEQUENCES` the number of seeds. A seed has one sequence, of the next area in turn.

#![expect(clippy::print_stdout, reason = "a long search shows what it has found")]

mod activities;
mod batches;
mod dice;
mod resets;
mod schedules;

use std::{
    collections::BTreeMap,
    env,
    fmt::Debug,
    time::{Duration, Instant},
};

use serde_json::{Value, json};
use tests::raw::Refusal;

use self::dice::Dice;
use super::{compare::Servers, known, limits, search_attributes, side::Side};

#[test]
fn sequences_have_no_unknown_difference() {
    let number = |name, default| env::var(name).map_or(default, |text| text.parse::<u64>().expect("a number"));
    let first = number("SEQUENCES_FROM", 0);
    let servers = Servers::start("generated", &[("limit.maxIDLength", 255)], limits::register);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let (addresses, seeds) = (servers.addresses(), first..first + number("SEQUENCES", 10));
    let searches: [Search<'_>; 5] = runtime.block_on(async {
        for address in addresses {
            search_attributes::register(&Side::connect(address, "generated").await).await;
        }
        let of_area = |area| seeds.clone().filter(move |seed| seed % 5 == area);
        tokio::join!(
            search::<activities::Activity<false>>(addresses, of_area(0)),
            search::<activities::Activity<true>>(addresses, of_area(1)),
            search::<schedules::Schedule>(addresses, of_area(2)),
            search::<batches::Jobs>(addresses, of_area(3)),
            search::<resets::Workflow>(addresses, of_area(4)),
        )
        .into()
    });
    let explained = BTreeMap::from_iter(searches.iter().flat_map(|search| &search.explained));
    let failures = Vec::from_iter(searches.iter().flat_map(|search| search.failures.clone()));
    println!("seeds {seeds:?}: {} unknown differences; known ones: {explained:#?}", failures.len());
    assert!(failures.is_empty(), "{}", failures.concat());
}

async fn search<A: Area>(addresses: [&str; 2], seeds: impl Iterator<Item = u64>) -> Search<'_> {
    let mut search = Search { addresses, trials: 0, explained: BTreeMap::new(), failures: Vec::new() };
    for seed in seeds {
        Box::pin(search.try_seed::<A>(seed)).await;
    }
    search
}

/// What a sequence works on, in one of the two servers.
trait Area: Sized {
    /// The script's name in `known.rs`.
    const NAME: &str;
    /// How long the servers must agree, because either may carry a step out after it has answered.
    const QUIET: Duration;

    type Step: Clone + Debug;

    /// Draws a step. Every step is valid in every state, so that a sequence can shrink.
    fn draw(dice: &mut Dice) -> Self::Step;

    async fn begin(side: &Side) -> Self;

    /// Takes a step in the `state` that both servers have shown.
    async fn act(&mut self, side: &Side, step: &Self::Step, state: &Value) -> Result<Value, Refusal>;

    /// The state, without what differs by chance.
    async fn observe(&self, side: &Side) -> Value;

    /// The step's name in `known.rs`: a situation in which the servers may differ on purpose.
    fn situation(&self, step: &Self::Step, state: &Value) -> Option<&'static str>;
}

struct Search<'a> {
    addresses: [&'a str; 2],
    /// Each trial has workflows and task queues of its own.
    trials: u64,
    /// How often each known difference was seen.
    explained: BTreeMap<&'static str, u64>,
    failures: Vec<String>,
}

/// The first step after which the servers differ in a way that `known.rs` does not explain.
struct Difference {
    step: usize,
    seen: [Value; 2],
}

impl Search<'_> {
    async fn connect(&mut self, area: &str) -> [Side; 2] {
        self.trials += 1;
        let ([ours, theirs], name) = (self.addresses, format!("{area} {}", self.trials));
        tokio::join!(Side::connect(ours, &name), Side::connect(theirs, &name)).into()
    }

    async fn try_seed<A: Area>(&mut self, seed: u64) {
        let mut dice = Dice::new(seed);
        let steps = Vec::from_iter((0..STEPS).map(|_| A::draw(&mut dice)));
        let Some(difference) = self.run::<A>(&steps).await else { return };
        let (steps, [ours, theirs]) = self.shrink::<A>(steps, difference).await;
        let script = Vec::from_iter(steps.iter().map(|step| format!("{step:?}"))).join("\n  ");
        let failure = format!("seed {seed}, {}:\n  {script}\n  Meridian: {ours}\n  Temporal: {theirs}\n", A::NAME);
        print!("{failure}");
        self.failures.push(failure);
    }

    /// Removes one step after another, as long as an unknown difference remains.
    async fn shrink<A: Area>(&mut self, mut steps: Vec<A::Step>, mut last: Difference) -> (Vec<A::Step>, [Value; 2]) {
        steps.truncate(last.step + 1);
        for index in (0..last.step).rev() {
            if last.step <= index {
                continue;
            }
            let fewer = [&steps[..index], &steps[index + 1..]].concat();
            if let Some(difference) = self.run::<A>(&fewer).await {
                (steps, last) = (fewer[..=difference.step].to_vec(), difference);
            }
        }
        (steps, last.seen)
    }

    async fn run<A: Area>(&mut self, steps: &[A::Step]) -> Option<Difference> {
        let sides = self.connect(A::NAME.trim_start_matches("generated ")).await;
        let mut areas: [A; 2] = tokio::join!(A::begin(&sides[0]), A::begin(&sides[1])).into();
        let mut state =
            settle(&areas, &sides, PATIENCE).await.unwrap_or_else(|seen| panic!("{} begins with {seen:?}", A::NAME));
        for (index, step) in steps.iter().enumerate() {
            let situation = areas[0].situation(step, &state);
            let known = situation.filter(|situation| known::reason(A::NAME, situation).is_some());
            let [ours, theirs] = &mut areas;
            let answers: [_; 2] =
                tokio::join!(ours.act(&sides[0], step, &state), theirs.act(&sides[1], step, &state)).into();
            let seen = answers.map(|answer| answer.unwrap_or_else(|refusal| json!(format!("{:?}", refusal.code))));
            let patience = if known.is_some() { 2 * A::QUIET } else { PATIENCE };
            let are_answers_equal = seen[0] == seen[1];
            if !are_answers_equal && known.is_none() {
                return Some(Difference { step: index, seen });
            }
            let settled = settle(&areas, &sides, patience).await;
            if let Some(situation) = known.filter(|_| !are_answers_equal || settled.is_err()) {
                *self.explained.entry(situation).or_default() += 1;
            }
            match settled {
                Ok(agreed) => state = agreed,
                Err(seen) => return known.is_none().then_some(Difference { step: index, seen }),
            }
        }
        None
    }
}

/// Waits until both servers have shown one state for the area's quiet time. Otherwise returns the fields that differ in the end.
async fn settle<A: Area>(areas: &[A; 2], sides: &[Side; 2], patience: Duration) -> Result<Value, [Value; 2]> {
    let (began, mut agreed) = (Instant::now(), None);
    loop {
        let (ours, theirs) = tokio::join!(areas[0].observe(&sides[0]), areas[1].observe(&sides[1]));
        if ours == theirs {
            let (since, state) =
                agreed.take().filter(|(_, state)| *state == ours).unwrap_or_else(|| (Instant::now(), ours));
            if A::QUIET <= since.elapsed() {
                return Ok(state);
            }
            agreed = Some((since, state));
        } else if patience <= began.elapsed() {
            return Err([without_common(&ours, &theirs), without_common(&theirs, &ours)]);
        } else {
            agreed = None;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

fn without_common(state: &Value, other: &Value) -> Value {
    state
        .as_object()
        .into_iter()
        .flatten()
        .filter(|(key, value)| other[key] != **value)
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect()
}

/// The elements of a repeated field, which is absent if it has none.
fn elements(field: &Value) -> &[Value] {
    field.as_array().map_or(&[], Vec::as_slice)
}

/// Calls an RPC of which only the success is compared.
async fn command(side: &Side, rpc: &str, request: Value) -> Result<Value, Refusal> {
    side.quietly_or_not(rpc, request).await.map(|_| json!("Ok"))
}

/// Takes the next task of a kind from the sequence's task queue.
async fn poll(side: &Side, kind: &str) -> Value {
    let request = json!({"namespace": "default", "taskQueue": {"name": side.script}, "identity": "worker"});
    side.quietly(&format!("Poll{kind}TaskQueue"), request).await
}

/// Completes the next workflow task with these commands.
async fn work(side: &Side, commands: Value) -> Result<Value, Refusal> {
    let token = poll(side, "Workflow").await["taskToken"].take();
    command(
        side,
        "RespondWorkflowTaskCompleted",
        json!({"namespace": "default", "taskToken": token, "commands": commands}),
    )
    .await
}

/// The events of a run.
async fn history(side: &Side, execution: Value) -> Vec<Value> {
    let page =
        side.quietly("GetWorkflowExecutionHistory", json!({"namespace": "default", "execution": execution})).await;
    elements(&page["history"]["events"]).to_vec()
}

/// An event's type, without the prefix of its enum.
fn event_type(event: &Value) -> &str {
    event["eventType"].as_str().unwrap_or_default().trim_start_matches("EVENT_TYPE_")
}

/// The length of a sequence.
const STEPS: usize = 10;

/// How long a server may lag behind the other.
const PATIENCE: Duration = Duration::from_secs(5);
