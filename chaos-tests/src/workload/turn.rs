//! The main loop of a client.

use super::client::Client;
use super::late_pusher::LatePushTimer;
use super::mix::Kind;
use super::transport::Transport;
use super::{
    chunk_uploader, deleter, late_pusher, lister, puller, pusher, range_reader, referrers, renewer, restorer, tagger,
};
use std::time::Duration;

const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// Runs until the end of the run, or for a number of turns.
pub(super) async fn run<D: Transport>(client: &mut Client<D>, turns: Option<usize>) {
    while let Some((node, repo)) = client.watched().filter(|_| !client.is_stopped()) {
        let tag = client.tag();
        client.get_tag(node, &repo, &tag).await;
        client.wait(WATCH_PAUSE).await;
    }

    let period = client.shared.plan.late_push_period;
    let mut late_pushes = period.map(|period| LatePushTimer::new(period, client.number()));
    let mut taken = 0;
    while !client.is_stopped() && turns.is_none_or(|turns| taken < turns) {
        let kind = if taken == 0 {
            // At the start there is nothing to pull.
            Kind::Push
        } else if late_pushes.as_mut().is_some_and(|timer| timer.take_due(client.now().into())) {
            Kind::PushLate
        } else {
            client.shared.plan.mix.draw(&mut client.rng)
        };
        match kind {
            Kind::Push => pusher::turn(client).await,
            Kind::Tag => tagger::turn(client).await,
            Kind::Pull => puller::turn(client).await,
            Kind::Range => range_reader::turn(client).await,
            Kind::Delete => deleter::turn(client).await,
            Kind::UploadChunks => chunk_uploader::turn(client).await,
            Kind::List => lister::turn(client).await,
            Kind::Refer => referrers::turn(client).await,
            Kind::Restore => restorer::turn(client).await,
            Kind::PushLate => late_pusher::turn(client).await,
            Kind::Renew => renewer::turn(client).await,
        }
        client.delete_oldest().await;
        client.pause().await;
        taken += 1;
    }
}
