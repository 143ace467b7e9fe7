//! Spares an upstream that fails or limits its rate.

use portolan_registry_base::error::UpstreamError;
use std::time::Duration;
use tokio::time::Instant;

const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct UpstreamBackoff {
    /// The cause of the outage, the time of the next probe, and the pause after it.
    outage: Option<(String, Instant, Duration)>,
    limited_until: Option<Instant>,
    /// Whether this node has made a request with these settings.
    pub(crate) has_evidence: bool,
    /// The remaining and the total number of pulls, if the upstream reports them.
    pub(crate) pulls: Option<(u64, u64)>,
}

impl UpstreamBackoff {
    pub(crate) fn trouble(&self, now: Instant) -> Option<UpstreamError> {
        self.rate_limit(now).or_else(|| self.outage.as_ref().map(|(cause, ..)| UpstreamError::Down(cause.clone())))
    }

    fn rate_limit(&self, now: Instant) -> Option<UpstreamError> {
        self.limited_until
            .filter(|until| *until > now)
            .map(|until| UpstreamError::RateLimited { retry_s: (until - now).as_secs() + 1 })
    }

    /// Permits a request. During an outage, that is one probe after each pause. Rate limits do not count blobs.
    pub(crate) fn admit(&mut self, is_blob: bool, now: Instant) -> Result<(), UpstreamError> {
        self.rate_limit(now).filter(|_| !is_blob).map_or(Ok(()), Err)?;
        if let Some((cause, probe_at, pause)) = &mut self.outage {
            if now < *probe_at {
                return Err(UpstreamError::Down(cause.clone()));
            }
            *pause = MAX_PAUSE.min(2 * *pause);
            *probe_at = now + *pause;
        }
        Ok(())
    }

    pub(crate) fn record(&mut self, error: Option<&UpstreamError>, now: Instant) {
        self.has_evidence = true;
        match error {
            Some(UpstreamError::Down(cause)) => {
                self.outage.get_or_insert((String::new(), now + FIRST_PAUSE, FIRST_PAUSE)).0.clone_from(cause);
            }
            Some(UpstreamError::RateLimited { retry_s }) => {
                (self.outage, self.limited_until) = (None, Some(now + Duration::from_secs(*retry_s)));
            }
            _ => self.outage = None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, UpstreamBackoff, UpstreamError};

    #[test]
    fn probes_of_a_dead_upstream_become_rare_and_a_rate_limit_spares_blobs() {
        let (mut backoff, start) = (UpstreamBackoff::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        backoff.record(Some(&UpstreamError::Down(String::new())), start);
        let probes: Vec<u64> =
            (0..400).map(|half| half / 2).filter(|second| backoff.admit(false, at(*second)).is_ok()).collect();
        assert_eq!(probes, [1, 3, 7, 15, 31, 63, 123, 183]);
        backoff.record(Some(&UpstreamError::RateLimited { retry_s: 10 }), at(200));
        assert_eq!(
            [(false, 209), (true, 209), (false, 210)]
                .map(|(is_blob, second)| backoff.admit(is_blob, at(second)).is_ok()),
            [false, true, true]
        );
    }
}
