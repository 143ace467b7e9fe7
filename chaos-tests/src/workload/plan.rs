//! The parameters of a workload.

use super::mix::Mix;
use super::recorder::Clock;
use crate::invariants::{Bounds, KeptTags};
use serde_json::{Value, json};
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

/// Bound in repositories with bounded staleness of tags, in seconds.
pub const STALE_SECONDS: u64 = 2;

/// Number of regions that a push waits for by default. The invariants hold the repositories below `acked` to it.
pub const ACK_REGIONS: usize = 2;

/// Time after the last push at which most tags of repositories with retention rules expire, in seconds.
const EXPIRY_SECONDS: u64 = 2;

/// Tags that never expire there. The last ones are those of [`kept_tag`].
const KEPT_TAGS: [&str; 3] = ["t1", "t4", "t-kept-*"];

/// The robot as which all clients sign in.
#[derive(Clone)]
pub struct RobotLogin {
    pub name: String,
    pub secret: String,
}

/// Hides the secret.
impl fmt::Debug for RobotLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RobotLogin").field("name", &self.name).finish_non_exhaustive()
    }
}

/// Pauses in turns with a late push: of an image whose layer was pushed before, or of the same image again.
#[derive(Clone, Debug, Default)]
pub struct LatePushes {
    /// Time after which the client looks at the layers again.
    pub after: Range<Duration>,
    /// Time between that and the push of the image, or between the second push of the image and its pull.
    pub last_wait: Duration,
}

/// The parameters of a workload. The same plan leads to the same choices, as far as the responses are the same.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed for all random choices.
    pub seed: u64,
    /// The frequency of each kind of call.
    pub mix: Mix,
    pub clients_per_region: u32,
    /// Number of repositories.
    pub repos: usize,
    /// Number of tags in each repository.
    pub tags_per_repo: usize,
    /// Factor for the layer sizes of production. The thread of a region's clients also computes the digests of the
    /// layers, so values far above 0.01 delay the clients.
    pub scale: f64,
    /// Number of repositories with bounded staleness; see [`Plan::settings`].
    pub stale_repos: usize,
    /// Number of repositories whose pushes must be durable in [`ACK_REGIONS`] regions without any setting.
    pub ack_repos: usize,
    /// Number of repositories with retention rules; see [`Plan::lifecycles`].
    pub ruled_repos: usize,
    /// Number of repositories with immutable tags.
    pub fixed_repos: usize,
    /// Number of repositories with `--tag-reads local`.
    pub leased_repos: usize,
    /// Number of repositories with `--blob-checks regional`.
    pub regional_repos: usize,
    /// Number of the clients of each region that only read one tag, so that no blocked write keeps them from it.
    pub watchers_per_region: u32,
    /// Average pause of a client between two turns, ten times as long after a failure. All records stay in memory, with
    /// almost a kilobyte each. A run of several hours on loopback therefore needs a pause of at least 100 ms.
    pub pause: Duration,
    pub late_pushes: LatePushes,
    /// Each client makes one late push in each such period, in addition to those of the mix. A late push occupies its
    /// client for long, so a random number of them would make the calls of two periods differ.
    pub late_push_period: Option<Duration>,
    /// Number of its latest manifests that each client keeps. It deletes the older ones, so that the amount of data
    /// stays constant. A rule `untagged` cannot do that in a test, because a pulled image counts as used for a day.
    pub kept_manifests: Option<usize>,
    /// Time limit for a request.
    pub request_timeout: Duration,
    /// `None`: the clients have no credentials.
    pub robot: Option<RobotLogin>,
    /// File for the records, one line of JSON each.
    pub file: Option<PathBuf>,
    /// The clock of the run.
    pub clock: Clock,
}

impl Default for Plan {
    fn default() -> Self {
        Self {
            seed: 1,
            mix: Mix::study(),
            clients_per_region: 4,
            repos: 8,
            tags_per_repo: 6,
            scale: 1.0 / 256.0,
            stale_repos: 0,
            ack_repos: 0,
            ruled_repos: 0,
            fixed_repos: 0,
            leased_repos: 0,
            regional_repos: 0,
            watchers_per_region: 0,
            pause: Duration::from_millis(10),
            late_pushes: LatePushes::default(),
            late_push_period: None,
            kept_manifests: None,
            request_timeout: Duration::from_secs(15),
            robot: None,
            file: None,
            clock: Clock::default(),
        }
    }
}

/// A tag that only this client pushes, and that never expires.
pub(super) fn kept_tag(client: u32) -> String {
    format!("t-kept-{client}")
}

/// Whether retention rules apply to a repository.
pub(super) fn is_ruled(repo: &str) -> bool {
    repo.starts_with("ruled/")
}

impl Plan {
    /// The repositories, the most popular one first. Those with special settings are distributed over all ranks.
    #[must_use]
    pub fn repo_names(&self) -> Vec<String> {
        let special = [
            ("acked", self.ack_repos),
            ("stale", self.stale_repos),
            ("ruled", self.ruled_repos),
            ("fixed", self.fixed_repos),
            ("leased", self.leased_repos),
            ("regional", self.regional_repos),
        ];
        let plain = self.repos.saturating_sub(special.iter().map(|(_, count)| count).sum());
        let mut remaining: Vec<_> = [("plain", plain)].into_iter().chain(special).collect();
        let mut names = Vec::new();
        while names.len() < self.repos {
            for (prefix, remaining) in &mut remaining {
                if *remaining > 0 && names.len() < self.repos {
                    *remaining -= 1;
                    names.push(format!("{prefix}/r{}", names.len()));
                }
            }
        }
        names
    }

    /// Repository prefixes with the settings that must be applied through the admin API before the workload starts.
    #[must_use]
    pub fn settings(&self) -> Vec<(&'static str, Value)> {
        let mut settings = Vec::new();
        if self.stale_repos > 0 {
            settings.push(("stale", json!({"tag_reads": {"bounded_ms": STALE_SECONDS * 1000}})));
        }
        if self.leased_repos > 0 {
            settings.push(("leased", json!({"tag_reads": "local"})));
        }
        if self.regional_repos > 0 {
            settings.push(("regional", json!({"blob_checks": "regional"})));
        }
        settings
    }

    /// Repository prefixes with the lifecycle settings that must be applied before the workload starts.
    #[must_use]
    pub fn lifecycles(&self) -> Vec<(&'static str, Value)> {
        let mut lifecycles = Vec::new();
        if self.ruled_repos > 0 {
            let expire = format!("expire t* older {EXPIRY_SECONDS}s");
            let keep = format!("keep {} always", KEPT_TAGS.join(","));
            lifecycles.push(("ruled", json!({"retention": [expire, keep, "untagged 5s"]})));
        }
        if self.fixed_repos > 0 {
            lifecycles.push(("fixed", json!({"immutable": "t*"})));
        }
        lifecycles
    }

    /// Adds the limits that follow from these settings.
    pub fn add_bounds(&self, bounds: &mut Bounds) {
        for name in self.repo_names() {
            if name.starts_with("stale/") {
                bounds.stale_repos.insert(name, STALE_SECONDS);
            } else if name.starts_with("acked/") {
                bounds.ack_regions.insert(name, ACK_REGIONS);
            } else if is_ruled(&name) {
                let always = KEPT_TAGS.map(str::to_owned).into();
                // The cluster time may run at twice its normal speed.
                bounds.ruled_repos.insert(name, KeptTags { always, after_push: EXPIRY_SECONDS * 1_000_000 / 2 });
            } else if name.starts_with("fixed/") {
                bounds.immutable_repos.insert(name);
            } else if name.starts_with("leased/") {
                bounds.leased_repos.insert(name);
            } else if name.starts_with("regional/") {
                bounds.regional_repos.insert(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Plan, kept_tag};
    use crate::invariants::Bounds;

    #[test]
    fn each_kind_of_repository_has_its_planned_number_and_a_popular_one() {
        let plan = Plan { repos: 9, stale_repos: 2, ack_repos: 1, ruled_repos: 1, fixed_repos: 1, ..Plan::default() };
        let names = plan.repo_names();
        assert_eq!(names[..5], ["plain/r0", "acked/r1", "stale/r2", "ruled/r3", "fixed/r4"]);
        let count = |prefix: &str| names.iter().filter(|name| name.starts_with(prefix)).count();
        assert_eq!((names.len(), count("plain/"), count("stale/"), count("acked/")), (9, 4, 2, 1));
        let mut bounds = Bounds::default();
        plan.add_bounds(&mut bounds);
        assert_eq!((bounds.stale_repos.len(), bounds.ack_regions.len(), plan.settings().len()), (2, 1, 1));
        assert_eq!((bounds.ruled_repos.len(), bounds.immutable_repos.len(), plan.lifecycles().len()), (1, 1, 2));
        let rules = &bounds.ruled_repos["ruled/r3"];
        assert!(rules.always_keep("t1") && rules.always_keep(&kept_tag(7)) && !rules.always_keep("t10"));
        // More special repositories than there are repositories.
        assert_eq!(Plan { repos: 2, stale_repos: 5, ..Plan::default() }.repo_names().len(), 2);
    }
}
