//! Asks the members of a cluster to admit a node, and saves what they answer.

use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use portolan_peer::{JoinAccepted, JoinCall, JoinReply, PeerError, Peers, ServerCertificateRequest};
use portolan_process::error::SetupError;
use portolan_process::setup::{KnownMember, SetupTask};
use portolan_trust::{JoinToken, NodeKey, TrustError, TrustFolder};
use std::time::Duration;
use tokio::time::Instant;

/// Time limit for the answer of one member. It connects to this node, and then commits the admission.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(45);
/// Time after which the next member is asked too. Usually, a member answers sooner.
const NEXT_MEMBER_AFTER: Duration = Duration::from_secs(3);

/// The key of a new node. It is on the disk before a member sees it: the cluster gives a node that asks again the same
/// id.
///
/// # Errors
/// Fails if the key cannot be read, created or written.
pub fn load_or_create_key(trust: &TrustFolder) -> Result<NodeKey, TrustError> {
    if let Some(credentials) = trust.load_node()? {
        return Ok(credentials.key);
    }
    let key = NodeKey::generate()?;
    trust.save_node(&key.self_signed(), &key)?;
    Ok(key)
}

/// Prepares the key and the names of the certificate for clients, if there are names for it.
///
/// # Errors
/// Fails if the key cannot be created or written.
pub fn request_server_certificate(
    trust: &TrustFolder,
    names: Vec<String>,
) -> Result<Option<ServerCertificateRequest>, TrustError> {
    if names.is_empty() {
        return Ok(None);
    }
    let key = NodeKey::generate()?;
    trust.save_server_names(&names)?;
    trust.save_server(&key.self_signed(), &key)?;
    Ok(Some(ServerCertificateRequest { public_key: key.public_key().into(), names }))
}

/// Asks the members in a token to admit the node with this key, which has to answer on its peer port.
///
/// # Errors
/// Fails if a member refuses the node, or none answers.
pub async fn ask(token: &JoinToken, key: &NodeKey, call: &JoinCall) -> Result<JoinAccepted, SetupError> {
    let ask = |member| Peers::join(member, key, token.authority, call.clone(), ANSWER_TIMEOUT);
    ask_members(&token.seeds, NEXT_MEMBER_AFTER, ask).await
}

/// Repeats a request as long as the members are busy, for example because many nodes join at the same moment, but for
/// at most `patience`. `pause` gets the remaining time, and returns the pause before the next attempt.
///
/// # Errors
/// See [`ask`].
pub async fn ask_until_free(
    patience: Duration,
    ask: impl AsyncFn() -> Result<JoinAccepted, SetupError>,
    mut pause: impl FnMut(Duration) -> Duration,
) -> Result<JoinAccepted, SetupError> {
    let deadline = Instant::now() + patience;
    loop {
        let result = ask().await;
        let time_left = deadline.saturating_duration_since(Instant::now());
        if time_left.is_zero() || !matches!(result, Err(SetupError::Busy(_))) {
            return result;
        }
        tokio::time::sleep(pause(time_left).min(time_left)).await;
    }
}

/// What the first start of an admitted node has to do.
pub fn setup_task(accepted: &JoinAccepted) -> SetupTask {
    let members = accepted.members.iter();
    let members = members.map(|member| KnownMember { name: member.name.clone(), address: member.address.clone() });
    SetupTask::Join { epoch: accepted.epoch, members: members.collect() }
}

/// Saves the certificates of an admitted node.
///
/// # Errors
/// Fails if a file cannot be written.
pub fn save_certificates(trust: &TrustFolder, accepted: &JoinAccepted) -> Result<(), TrustError> {
    trust.save_roots(&accepted.roots)?;
    trust.save_certificate(&accepted.certificate)?;
    accepted.server_certificate.iter().try_for_each(|certificate| trust.save_server_certificate(certificate))
}

/// Asks the members in turn, and the next one after a failure or after `patience`. The cluster admits a key only once,
/// so several members may handle the request.
async fn ask_members<'a, F>(
    members: &'a [String],
    patience: Duration,
    ask: impl Fn(&'a str) -> F,
) -> Result<JoinAccepted, SetupError>
where
    F: Future<Output = Result<JoinReply, PeerError>>,
{
    let (mut members, mut requests, mut failures) = (members.iter(), FuturesUnordered::new(), Vec::new());
    let mut is_busy = false;
    loop {
        if let Some(member) = members.next() {
            requests.push(ask(member).map(move |reply| (member, reply)));
        }
        match tokio::time::timeout(patience, requests.next()).await {
            Ok(Some((_, Ok(JoinReply::Accepted(accepted))))) => return Ok(accepted),
            Ok(Some((_, Ok(JoinReply::Refused(reason))))) => return Err(SetupError::Refused(reason)),
            Ok(Some((_, Ok(JoinReply::NeedsMasterKey(key))))) => return Err(SetupError::NeedsMasterKey(key)),
            Ok(Some((member, Err(error)))) => {
                is_busy |= matches!(error, PeerError::Busy | PeerError::Starting);
                failures.push(format!("  {member}: {error}"));
            }
            Ok(None) if is_busy => return Err(SetupError::Busy(failures)),
            Ok(None) => return Err(SetupError::NoAnswer(failures)),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, JoinReply, PeerError, SetupError, ask_members, ask_until_free};
    use std::cell::Cell;

    #[tokio::test]
    async fn a_member_that_never_answers_does_not_delay_the_join() {
        let members = ["silent", "failing", "third"].map(str::to_owned);
        let ask = |member: &str| {
            let member = member.to_owned();
            async move {
                match member.as_str() {
                    "silent" => std::future::pending().await,
                    "failing" => Err(PeerError::Deadline),
                    _ => Ok(JoinReply::Refused(member)),
                }
            }
        };
        let asked = ask_members(&members, Duration::from_millis(1), ask);
        let result = tokio::time::timeout(Duration::from_secs(10), asked).await;
        assert!(matches!(result, Ok(Err(SetupError::Refused(answer))) if answer == "third"));
    }

    #[tokio::test]
    async fn busy_members_are_asked_again_for_a_limited_time() {
        let members = ["silent", "busy"].map(str::to_owned);
        let (attempts, pauses) = (Cell::new(0), Cell::new(0));
        let ask = async || {
            attempts.set(attempts.get() + 1);
            let is_free = attempts.get() == 3;
            let ask = |member: &str| {
                let answer = match member {
                    "busy" if is_free => Ok(JoinReply::Refused("after others".to_owned())),
                    "busy" => Err(PeerError::Busy),
                    _ => Err(PeerError::Unreachable("connection refused".to_owned())),
                };
                async move { answer }
            };
            ask_members(&members, Duration::from_secs(10), ask).await
        };
        let pause = |_| {
            pauses.set(pauses.get() + 1);
            Duration::ZERO
        };
        let refused = ask_until_free(Duration::from_secs(60), &ask, pause).await;
        assert!(matches!(refused, Err(SetupError::Refused(answer)) if answer == "after others"));
        assert_eq!((attempts.get(), pauses.get()), (3, 2));

        attempts.set(0);
        let error = ask_until_free(Duration::ZERO, &ask, pause).await.err().map(|error| error.to_string());
        assert!(error.is_some_and(|error| error.contains("busy: the peer is busy")));
        assert_eq!((attempts.get(), pauses.get()), (1, 2));
    }
}
