//! A loop of pulls and a loop of pushes for each client.

use super::clients::{Client, Session};
use crate::clients::containerd::start_containerd;
use crate::clients::daemon::Daemon;
use futures::future::{join, try_join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryStreamExt};
use portolan_test_kit::client::Registry;
use portolan_test_kit::image::Image;
use portolan_test_kit::{Result, wait};
use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::sleep;

const REPO: &str = "team/app";

/// Sizes of the layers of each image.
const LAYERS: [usize; 1] = [100_000];

/// Shortest time between the starts of two operations of a loop.
const INTERVAL: Duration = Duration::from_secs(1);

/// Time limit for some rounds, even if each operation hangs.
const WITHIN: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Pull,
    Push,
}

const LOOPS: [(Client, Direction); 6] = [
    (Client::Skopeo, Direction::Pull),
    (Client::Skopeo, Direction::Push),
    (Client::Podman, Direction::Pull),
    (Client::Podman, Direction::Push),
    (Client::Containerd, Direction::Pull),
    (Client::Containerd, Direction::Push),
];

/// A finished pull or push of a whole image.
pub(super) struct Operation {
    pub(super) client: Client,
    pub(super) direction: Direction,
    pub(super) start: Instant,
    pub(super) end: Instant,
    pub(super) error: Option<String>,
}

/// The clients of one balancer.
pub(super) struct Load {
    address: String,
    containerd: Daemon,
    /// Number of the latest operation. That of a push is also its tag.
    number: Cell<u64>,
    /// Number of the latest successful push.
    pushed: Cell<u64>,
    is_running: Cell<bool>,
    passing: Notify,
    operations: RefCell<Vec<Operation>>,
}

impl Load {
    /// Pushes the first image, and starts containerd.
    pub(super) async fn prepare(address: &str) -> Result<Self> {
        Registry::new(address, WITHIN).push(REPO, "0", &Image::seeded(0, &LAYERS)).await?;
        Ok(Self {
            address: address.to_owned(),
            containerd: start_containerd().await?,
            number: Cell::new(0),
            pushed: Cell::new(0),
            is_running: Cell::new(false),
            passing: Notify::new(),
            operations: RefCell::default(),
        })
    }

    /// Runs the loops until `work` ends, then waits for their last operations.
    pub(super) async fn during<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        self.is_running.set(true);
        let loops = try_join_all(LOOPS.map(|(client, direction)| self.repeat(client, direction)));
        let work = async {
            let result = work.await;
            self.is_running.set(false);
            result
        };
        Ok(tokio::try_join!(work, loops)?.0)
    }

    /// Lets each loop begin its next operation now, even if its current one hangs.
    pub(super) fn begin_new_operations(&self) {
        self.passing.notify_waiters();
    }

    /// Waits until each loop has finished this number of operations that began after a time.
    pub(super) async fn wait_for_rounds(&self, rounds: usize, since: Instant) -> Result<()> {
        for (client, direction) in LOOPS {
            let counts =
                |done: &&Operation| done.client == client && done.direction == direction && done.start >= since;
            wait::until(&format!("{client:?} to {direction:?}"), WITHIN, async || {
                let finished = self.operations.borrow().iter().filter(counts).count();
                if finished >= rounds { Ok(()) } else { Err(format!("{finished} of {rounds} have ended")) }
            })
            .await?;
        }
        Ok(())
    }

    /// The operations since the last call.
    pub(super) fn take_operations(&self) -> Vec<Operation> {
        self.operations.take()
    }

    pub(super) async fn stop(self) -> Result<()> {
        self.containerd.stop().await
    }

    /// An operation waits for the previous one, so that the load does not grow on a slow machine.
    async fn repeat(&self, client: Client, direction: Direction) -> Result<()> {
        let mut passed = FuturesUnordered::new();
        while self.is_running.get() {
            let mut current = Box::pin(join(self.operate(client, direction), sleep(INTERVAL)).map(|(done, ())| done));
            loop {
                tokio::select! {
                    done = &mut current => break done?,
                    () = self.passing.notified() => {
                        passed.push(current);
                        break;
                    }
                    Some(done) = passed.next() => done?,
                }
            }
        }
        passed.try_collect().await
    }

    /// Records one operation. An error is one of its preparation, which does not use the registry.
    async fn operate(&self, client: Client, direction: Direction) -> Result<()> {
        let number = self.number.get() + 1;
        self.number.set(number);
        let name = |tag: u64| format!("{}/{REPO}:{tag}", self.address);
        let session = Session::new(client, &self.containerd, number)?;
        let arguments = match direction {
            Direction::Push => session.prepare_push(&Image::seeded(number, &LAYERS), &name(number)).await?,
            // A sick node had the first image before its fault, and may never have got the latest one.
            Direction::Pull if number.is_multiple_of(2) => session.pull_arguments(&name(0)),
            Direction::Pull => session.pull_arguments(&name(self.pushed.get())),
        };
        let start = Instant::now();
        let error = session.run(&arguments).await.err().map(|error| error.to_string());
        if direction == Direction::Push && error.is_none() {
            self.pushed.set(number);
        }
        self.operations.borrow_mut().push(Operation { client, direction, start, end: Instant::now(), error });
        Ok(())
    }
}
