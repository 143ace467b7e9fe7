//! Explores all reachable states of small worlds. Without any one of the safeguards, a promise breaks.

use crate::metadata::{Metadata, Past, Safeguard, Safeguards};
use crate::promises::Promise;
use crate::small_state::SmallState;
use crate::world::{Action, Budget, LEADER, World};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::collections::BTreeSet;

const COLLECTED: &str = "a blob is collected";
const UPLOADED_AGAIN: &str = "a collected blob is uploaded again";
const REFUSED_COPY: &str = "the copy of a collected blob is refused";
const RESTORED: &str = "a deleted image is restored";

struct DeletionModel {
    safeguards: Safeguards,
    past: Past,
    budget: Budget,
}

impl DeletionModel {
    fn keeps(&self, promise: Promise, world: &World<SmallState>) -> bool {
        promise.is_kept(self.safeguards, world)
    }
}

impl Model for DeletionModel {
    type State = World<SmallState>;
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![World::new(SmallState::after(self.past), self.budget)]
    }

    fn actions(&self, state: &Self::State, actions: &mut Vec<Self::Action>) {
        state.actions(self.safeguards, actions);
    }

    fn next_state(&self, last_state: &Self::State, action: Self::Action) -> Option<Self::State> {
        let mut next = last_state.clone();
        next.step(self.safeguards, action).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let name = Promise::name;
        vec![
            Property::always(name(Promise::ReferencedBlobs), |model, world| {
                model.keeps(Promise::ReferencedBlobs, world)
            }),
            Property::always(name(Promise::RecordedFiles), |model, world| model.keeps(Promise::RecordedFiles, world)),
            Property::always(name(Promise::FoundBlobs), |model, world| model.keeps(Promise::FoundBlobs, world)),
            Property::always(name(Promise::PushedImages), |model, world| model.keeps(Promise::PushedImages, world)),
            Property::always(name(Promise::DeletedImages), |model, world| model.keeps(Promise::DeletedImages, world)),
            Property::always(name(Promise::NoGarbage), |model, world| model.keeps(Promise::NoGarbage, world)),
            Property::<Self>::sometimes(COLLECTED, |_, world| {
                let state = &world.nodes[LEADER].state;
                state.generations() == 1 && state.generation().is_none()
            }),
            Property::<Self>::sometimes(UPLOADED_AGAIN, |_, world| world.nodes[LEADER].state.generations() == 2),
            Property::<Self>::sometimes(REFUSED_COPY, |_, world| world.nodes[LEADER].state.has_refused_copy()),
            Property::<Self>::sometimes(RESTORED, |model, world| world.budget.restores < model.budget.restores),
        ]
    }
}

/// Explores a world until a property is discovered. Without a discovery, this explores all states.
fn explore(model: DeletionModel, property: &'static str) -> impl Checker<DeletionModel> {
    model.checker().finish_when(HasDiscoveries::AnyOf(BTreeSet::from([property]))).spawn_bfs().join()
}

fn assert_all_promises(past: Past, budget: Budget) {
    let explored = DeletionModel { safeguards: Safeguards::ALL, past, budget }.checker().spawn_bfs().join();
    assert!(explored.is_done(), "{past:?} {budget:?}");
    for promise in Promise::ALL {
        explored.assert_no_discovery(promise.name());
    }
}

const NOTHING: Budget = Budget::NOTHING;

/// For each safeguard, the promise that breaks without it, and the smallest world that shows this.
const SAFEGUARDS: [(Safeguard, Promise, Past, Budget); 16] = [
    (Safeguard::Edges, Promise::ReferencedBlobs, Past::Nothing, Budget { uploads: 1, puts: 1, ..NOTHING }),
    (Safeguard::AllPins, Promise::ReferencedBlobs, Past::Nothing, Budget { uploads: 2, ..NOTHING }),
    (Safeguard::Judgement, Promise::ReferencedBlobs, Past::Nothing, Budget { uploads: 2, ..NOTHING }),
    (Safeguard::EdgeRepair, Promise::PushedImages, Past::Image, NOTHING),
    (
        Safeguard::TrashEdges,
        Promise::DeletedImages,
        Past::Nothing,
        Budget { uploads: 1, puts: 1, deletes: 1, ..NOTHING },
    ),
    (
        Safeguard::PinsOfEndedImages,
        Promise::FoundBlobs,
        Past::Nothing,
        Budget { uploads: 1, puts: 1, deletes: 1, heads: 1, ..NOTHING },
    ),
    (Safeguard::Reserve, Promise::FoundBlobs, Past::Nothing, Budget { uploads: 1, heads: 1, ..NOTHING }),
    (Safeguard::FileIds, Promise::RecordedFiles, Past::Nothing, Budget { uploads: 2, ..NOTHING }),
    (Safeguard::AppliedCollection, Promise::RecordedFiles, Past::Nothing, Budget { uploads: 1, ..NOTHING }),
    (Safeguard::Starts, Promise::RecordedFiles, Past::Nothing, Budget { uploads: 1, crashes: 1, ..NOTHING }),
    (Safeguard::DedupeWindow, Promise::RecordedFiles, Past::Nothing, Budget { uploads: 1, repeats: 1, ..NOTHING }),
    (Safeguard::MountedBlob, Promise::ReferencedBlobs, Past::Nothing, Budget { uploads: 1, mounts: 1, ..NOTHING }),
    (Safeguard::ProtectedFiles, Promise::RecordedFiles, Past::Nothing, Budget { uploads: 1, retries: 1, ..NOTHING }),
    (
        Safeguard::ReclaimRows,
        Promise::NoGarbage,
        Past::Nothing,
        Budget { uploads: 1, fetches: 1, installs: 1, ..NOTHING },
    ),
    (Safeguard::PinRows, Promise::NoGarbage, Past::Nothing, Budget { uploads: 1, puts: 1, deletes: 1, ..NOTHING }),
    (Safeguard::Audit, Promise::NoGarbage, Past::LostBlob, NOTHING),
];

#[test]
fn each_safeguard_is_necessary() {
    for (safeguard, promise, past, budget) in SAFEGUARDS {
        let model = DeletionModel { safeguards: Safeguards { without: Some(safeguard) }, past, budget };
        let explored = explore(model, promise.name());
        assert!(explored.discovery(promise.name()).is_some(), "without {safeguard:?}, {promise:?} is kept");
    }
}

#[test]
fn all_safeguards_together_are_sufficient() {
    for (_, _, past, budget) in SAFEGUARDS {
        assert_all_promises(past, budget);
    }
    for budget in [
        Budget { uploads: 2, puts: 1, deletes: 1, ..NOTHING },
        Budget { uploads: 1, puts: 1, deletes: 1, heads: 1, restores: 1, purges: 1, ..NOTHING },
        Budget { uploads: 1, mounts: 1, puts: 1, deletes: 1, ..NOTHING },
        Budget { uploads: 1, crashes: 1, erases: 1, ..NOTHING },
    ] {
        assert_all_promises(Past::Nothing, budget);
    }
}

#[test]
#[ignore = "takes half a minute; `deploy/test.sh soak` runs it"]
fn all_safeguards_together_are_sufficient_in_larger_worlds() {
    for budget in [
        Budget { uploads: 2, fetches: 1, retries: 1, ..NOTHING },
        Budget { uploads: 1, puts: 1, deletes: 1, fetches: 1, crashes: 1, installs: 1, ..NOTHING },
    ] {
        assert_all_promises(Past::Nothing, budget);
    }
}

/// Otherwise the promises would hold because nothing happens.
#[test]
fn blobs_go_and_come_back() {
    for (property, budget) in [
        (COLLECTED, Budget { uploads: 1, ..NOTHING }),
        (UPLOADED_AGAIN, Budget { uploads: 2, ..NOTHING }),
        (REFUSED_COPY, Budget { uploads: 1, fetches: 1, ..NOTHING }),
        (RESTORED, Budget { uploads: 1, puts: 1, deletes: 1, restores: 1, ..NOTHING }),
    ] {
        let model = DeletionModel { safeguards: Safeguards::ALL, past: Past::Nothing, budget };
        assert!(explore(model, property).discovery(property).is_some(), "never found: {property}");
    }
}
