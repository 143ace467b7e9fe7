//! Applies a link to a packet, without clocks and devices: returns its times of arrival and its pieces, or drops it.

use super::link::Link;
use super::packet::{self, Shape};
use rand::RngExt;
use rand::rngs::SmallRng;
use std::ops::Range;

/// Maximum time that the bandwidth limit may spend on one packet before it is split, so that slow links forward single
/// packets instead of bursts.
const BURST_NS: u64 = 1_000_000;

/// Additional delay of a reordered packet, beyond a tenth of the delay.
const LATE_NS: u64 = 1_000_000;

const SECOND_NS: u64 = 1_000_000_000;

/// Packets since the last change of the link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Number of packets at the start of the link. Segments count separately.
    pub offered: u64,
    /// Transmitted bytes.
    pub bytes: u64,
    /// Number of randomly lost packets.
    pub lost: u64,
    /// Number of packets that the full queue dropped.
    pub overflowed: u64,
    /// Number of packets that a cut link dropped.
    pub cut: u64,
}

/// The state of one direction between two regions.
pub struct Shaper {
    link: Link,
    /// Time at which the queue is empty.
    free_at: u64,
    /// The latest time of arrival so far. Only reordered packets arrive before it.
    last_due: u64,
    pub counters: Counters,
    /// Transmitted bytes since the start of the WAN, including those before a change.
    pub carried: u64,
}

impl Shaper {
    #[must_use]
    pub fn new(link: Link) -> Self {
        Self { link, free_at: 0, last_due: 0, counters: Counters::default(), carried: 0 }
    }

    /// The current properties.
    #[must_use]
    pub fn link(&self) -> &Link {
        &self.link
    }

    /// Changes the link, and returns whether there was a difference, which resets the counters. Packets in transit
    /// arrive at their original time, unless the link is cut by then. Later packets do not wait for them: otherwise a
    /// queue that was filled at 1 Mbit/s would block the link for minutes after an increase of its bandwidth.
    pub fn change(&mut self, link: Link) -> bool {
        if self.link == link {
            return false;
        }
        *self = Self { carried: self.carried, ..Self::new(link) };
        true
    }

    /// Accepts a packet at the time `now` (in nanoseconds), and calls `arrive` for each arriving part with its time of
    /// arrival.
    pub fn admit(&mut self, packet: Vec<u8>, now: u64, rng: &mut SmallRng, mut arrive: impl FnMut(u64, Vec<u8>)) {
        let shape = packet::shape(&packet);
        self.counters.offered += shape.segments as u64;
        if self.link.cut {
            self.counters.cut += shape.segments as u64;
            return;
        }
        if self.link.loss == 0.0 && shape.segments <= self.burst(shape) {
            if let Some((due, end)) = self.enqueue(shape, 0..shape.segments, now, rng) {
                arrive(due, if end == shape.segments { packet } else { packet::split(&packet, shape, 0, end) });
            }
            return;
        }
        for run in self.survivors(shape, rng) {
            let start = run.start;
            if let Some((due, end)) = self.enqueue(shape, run, now, rng) {
                arrive(due, packet::split(&packet, shape, start, end));
            }
        }
    }

    /// The ranges of segments that are not lost, none longer than a burst.
    fn survivors(&mut self, shape: Shape, rng: &mut SmallRng) -> Vec<Range<usize>> {
        let longest = self.burst(shape);
        let mut runs = Vec::new();
        let mut start = 0;
        for at in 0..shape.segments {
            if rng.random_bool(self.link.loss) {
                self.counters.lost += 1;
                runs.push(start..at);
                start = at + 1;
            } else if at + 1 - start == longest {
                runs.push(start..at + 1);
                start = at + 1;
            }
        }
        runs.push(start..shape.segments);
        runs.retain(|run| !run.is_empty());
        runs
    }

    /// Adds segments to the queue. Returns their time of arrival, and the end of the segments that fitted into the
    /// queue.
    fn enqueue(&mut self, shape: Shape, run: Range<usize>, now: u64, rng: &mut SmallRng) -> Option<(u64, usize)> {
        let end = run.end.min(run.start + self.free_segments(shape, now));
        self.counters.overflowed += (run.end - end) as u64;
        if end == run.start {
            return None;
        }
        let bytes = (shape.wire(end) - shape.wire(run.start)) as u64;
        self.counters.bytes += bytes;
        self.carried += bytes;
        let sent = match self.link.rate {
            0 => now,
            rate => {
                self.free_at = self.free_at.max(now) + bytes * 8 * SECOND_NS / rate;
                self.free_at
            }
        };
        let due = sent + self.draw_delay(rng);
        if self.link.reorder > 0.0 && rng.random_bool(self.link.reorder) {
            return Some((due + self.link.delay.as_nanos() as u64 / 10 + LATE_NS, end));
        }
        self.last_due = self.last_due.max(due);
        Some((self.last_due, end))
    }

    /// Number of segments that fit into the queue.
    fn free_segments(&self, shape: Shape, now: u64) -> usize {
        if self.link.rate == 0 {
            return usize::MAX / 2;
        }
        let waiting = u128::from(self.free_at.saturating_sub(now)) * u128::from(self.link.rate);
        let waiting = (waiting / u128::from(8 * SECOND_NS)) as u64;
        let free_bytes = self.link.queue_bytes().saturating_sub(waiting) as usize;
        // The last segment of a packet may be shorter than the others.
        if free_bytes >= shape.wire(shape.segments) {
            shape.segments
        } else {
            free_bytes / (shape.headers + shape.segment).max(1)
        }
    }

    /// Number of segments that the bandwidth limit lets through in one burst.
    fn burst(&self, shape: Shape) -> usize {
        if self.link.rate == 0 {
            return usize::MAX;
        }
        let bytes = u128::from(self.link.rate) * u128::from(BURST_NS) / u128::from(8 * SECOND_NS);
        (bytes as usize / (shape.headers + shape.segment).max(1)).max(1)
    }

    /// The delay of one packet, including jitter.
    fn draw_delay(&self, rng: &mut SmallRng) -> u64 {
        let delay = self.link.delay.as_nanos() as u64;
        match self.link.jitter.as_nanos() as u64 {
            0 => delay,
            jitter => (delay + rng.random_range(0..=2 * jitter)).saturating_sub(jitter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::link::Link;
    use super::super::packet::VIRTIO;
    use super::{SECOND_NS, Shaper};
    use rand::SeedableRng;
    use rand::rngs::SmallRng;
    use std::time::Duration;

    const MS: u64 = 1_000_000;

    /// A TCP packet of ten segments with 1,000 bytes each.
    fn large() -> Vec<u8> {
        let mut packet = vec![0; VIRTIO + 40 + 10_000];
        packet[1] = 1;
        packet[4..6].copy_from_slice(&1000_u16.to_ne_bytes());
        packet[VIRTIO] = 0x45;
        packet[VIRTIO + 32] = 0x50;
        packet
    }

    fn small(bytes: usize) -> Vec<u8> {
        let mut packet = vec![0; VIRTIO + bytes];
        packet[VIRTIO] = 0x45;
        packet
    }

    /// Times of arrival and lengths of packets that are sent at `times`.
    fn arrivals(shaper: &mut Shaper, times: impl IntoIterator<Item = u64>, packet: &[u8]) -> Vec<(u64, usize)> {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut arrived = Vec::new();
        for now in times {
            shaper.admit(packet.to_vec(), now, &mut rng, |due, part| arrived.push((due, part.len() - VIRTIO)));
        }
        arrived
    }

    #[test]
    fn a_packet_arrives_after_the_queue_and_the_delay() {
        let link = Link { delay: Duration::from_millis(40), rate: 8_000_000, ..Link::default() };
        let mut shaper = Shaper::new(link);
        // 1,000 bytes at 8 Mbit/s take one millisecond.
        let arrived = arrivals(&mut shaper, [0, 0, 100 * MS], &small(1000));
        assert_eq!(arrived, [(41 * MS, 1000), (42 * MS, 1000), (141 * MS, 1000)]);
    }

    #[test]
    fn a_slow_link_forwards_a_large_packet_segment_by_segment() {
        let mut shaper = Shaper::new(Link { rate: 8_320_000, ..Link::default() });
        let arrived = arrivals(&mut shaper, [0], &large());
        assert_eq!(arrived.len(), 10);
        assert_eq!((arrived[0], arrived[9]), ((MS, 1040), (10 * MS, 1040)));
    }

    #[test]
    fn a_full_queue_accepts_the_segments_that_fit() {
        let mut shaper = Shaper::new(Link { rate: 1_000_000_000, queue: 4_200, ..Link::default() });
        let arrived = arrivals(&mut shaper, [0], &large());
        assert_eq!(arrived.iter().map(|(_, bytes)| bytes).sum::<usize>(), 4040);
        assert_eq!((shaper.counters.offered, shaper.counters.overflowed), (10, 6));
    }

    #[test]
    fn loss_applies_to_each_segment() {
        let mut shaper = Shaper::new(Link { loss: 0.05, ..Link::default() });
        let arrived = arrivals(&mut shaper, 0..2000, &large());
        let segments: usize = arrived.iter().map(|(_, bytes)| bytes / 1000).sum();
        assert_eq!(segments as u64 + shaper.counters.lost, 20_000);
        assert!((900..1100).contains(&shaper.counters.lost), "{}", shaper.counters.lost);
    }

    #[test]
    fn jitter_keeps_the_order_and_reordering_does_not() {
        let link = Link { delay: Duration::from_millis(50), jitter: Duration::from_millis(10), ..Link::default() };
        let late = |arrived: &[(u64, usize)]| arrived.windows(2).filter(|pair| pair[1].0 < pair[0].0).count();
        let arrived = arrivals(&mut Shaper::new(link), (0..1000).map(|at| at * MS), &small(100));
        assert_eq!(late(&arrived), 0);
        let mixed = Link { jitter: Duration::ZERO, reorder: 0.1, ..link };
        let arrived = arrivals(&mut Shaper::new(mixed), (0..1000).map(|at| at * MS), &small(100));
        assert!((60..140).contains(&late(&arrived)), "{} of 1000", late(&arrived));
    }

    #[test]
    fn an_increased_rate_does_not_wait_for_the_old_queue() {
        let mut shaper = Shaper::new(Link { rate: 8_000, queue: 1_000_000, ..Link::default() });
        let arrived = arrivals(&mut shaper, [0; 10], &small(1000));
        assert_eq!(arrived[9].0, 10 * SECOND_NS);
        assert!(shaper.change(Link { rate: 8_000_000, ..Link::default() }));
        assert_eq!(arrivals(&mut shaper, [MS], &small(1000)), [(2 * MS, 1000)]);
        assert_eq!((shaper.counters.bytes, shaper.carried), (1000, 11_000), "the change resets only the first counter");
    }

    #[test]
    fn a_cut_link_drops_all_packets() {
        let mut shaper = Shaper::new(Link { cut: true, ..Link::default() });
        assert_eq!(arrivals(&mut shaper, [0], &large()), []);
        assert_eq!(shaper.counters.cut, 10);
    }
}
