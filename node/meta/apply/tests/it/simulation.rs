//! Walks through the world at random, with the real apply. It must agree with the small state after every entry. So
//! what the model proves also holds for the real state.

use crate::metadata::{Answer, FileSet, ImageStatus, LogEntry, Metadata, Past, Safeguards, Step};
use crate::promises::Promise;
use crate::real_state::RealState;
use crate::small_state::SmallState;
use crate::world::{Action, Budget, World};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const WALKS: u64 = 500;

/// Maximum number of events in a walk.
const EVENTS: usize = 100;

const BUDGET: Budget = Budget {
    ticks: 8,
    uploads: 3,
    heads: 3,
    mounts: 2,
    puts: 3,
    deletes: 3,
    blob_deletes: 1,
    restores: 2,
    purges: 1,
    repeats: 2,
    retries: 3,
    crashes: 1,
    installs: 1,
    fetches: 2,
    erases: 1,
};

/// Both states, which must agree.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ComparedState {
    small: SmallState,
    real: RealState,
}

impl ComparedState {
    fn after(past: Past) -> Self {
        let compared = Self { small: SmallState::after(past), real: RealState::after(past) };
        compared.assert_agreement();
        compared
    }

    fn assert_agreement(&self) {
        // A repeated proposal does not move the clock of the real state.
        let now = self.real.now();
        assert_eq!(facts(&self.small, now), facts(&self.real, now));
    }
}

/// What a state says about one node and one repository.
#[derive(Debug, PartialEq, Eq)]
struct Facts {
    is_referenced: bool,
    image: ImageStatus,
    location: Option<u8>,
    reclaims: FileSet,
    known_start: u8,
}

fn facts<M: Metadata>(state: &M, now: u8) -> (Option<u8>, [Facts; 2], Vec<Step>) {
    let facts = [0, 1].map(|index| Facts {
        is_referenced: state.refers(index, now),
        image: state.image(index, now),
        location: state.location(index),
        reclaims: state.reclaims(index),
        known_start: state.known_start(index),
    });
    (state.generation(), facts, state.due(Safeguards::ALL, now))
}

impl Metadata for ComparedState {
    /// Every entry counts as a change, because the real state has an index and a clock.
    fn apply(&mut self, safeguards: Safeguards, entry: &LogEntry) -> (Answer, bool) {
        let (expected, _) = self.small.apply(safeguards, entry);
        let (answer, _) = self.real.apply(safeguards, entry);
        assert_eq!(answer, expected, "{entry:?}");
        self.assert_agreement();
        (answer, true)
    }

    fn generation(&self) -> Option<u8> {
        self.small.generation()
    }

    fn refers(&self, repo: usize, at: u8) -> bool {
        self.small.refers(repo, at)
    }

    fn hides(&self, repo: usize) -> bool {
        assert_eq!(self.real.hides(repo), self.small.hides(repo));
        self.small.hides(repo)
    }

    fn image(&self, repo: usize, at: u8) -> ImageStatus {
        self.small.image(repo, at)
    }

    fn location(&self, node: usize) -> Option<u8> {
        self.small.location(node)
    }

    fn reclaims(&self, node: usize) -> FileSet {
        self.small.reclaims(node)
    }

    fn known_start(&self, node: usize) -> u8 {
        self.small.known_start(node)
    }

    fn due(&self, safeguards: Safeguards, at: u8) -> Vec<Step> {
        self.small.due(safeguards, at)
    }
}

fn walk(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let past = [Past::Nothing, Past::LostBlob, Past::Image][random.random_range(0..3)];
    // Before the repair, the state lets clients delete the blob of an image. They have to push it again then.
    let blob_deletes = if past == Past::Image { 0 } else { BUDGET.blob_deletes };
    let mut world = World::new(ComparedState::after(past), Budget { blob_deletes, ..BUDGET });
    let (mut actions, mut history) = (Vec::new(), Vec::new());
    for _ in 0..EVENTS {
        actions.clear();
        world.actions(Safeguards::ALL, &mut actions);
        if actions.is_empty() {
            break;
        }
        let action = actions[random.random_range(0..actions.len())];
        history.push(action);
        world.step(Safeguards::ALL, action);
        for promise in Promise::ALL {
            assert!(promise.is_kept(Safeguards::ALL, &world), "{promise:?} breaks: {history:#?}");
        }
    }
    while !world.log.is_empty() {
        world.step(Safeguards::ALL, Action::Apply);
    }
    let [leader, follower] = &world.nodes;
    assert!(leader.state == follower.state, "the nodes differ: {history:#?}");
}

#[test]
fn the_real_state_agrees_with_the_model_and_keeps_all_promises() {
    let first: u64 = std::env::var("PORTOLAN_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1);
    for seed in first..first + WALKS {
        eprintln!("PORTOLAN_SEED={seed}");
        walk(seed);
    }
}
