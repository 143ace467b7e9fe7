//! The metadata in a few bytes, with the rules of the design.

use crate::metadata::{
    Answer, FileSet, ImageStatus, LogEntry, Metadata, PIN, Past, ProposedStep, RESTORE_WINDOW, Safeguard, Safeguards,
    Step,
};

/// Maximum number of proposals with a key.
const KEYS: usize = 16;

/// The image of a repository.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum StoredImage {
    #[default]
    Absent,
    Active,
    Trashed {
        until: u8,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct SmallState {
    /// Generation of the blob.
    blob: Option<u8>,
    /// Number of generations so far.
    generations: u8,
    images: [StoredImage; 2],
    edges: [bool; 2],
    /// Whether a client has deleted the blob that the image in the trash needs.
    hidden: [bool; 2],
    /// End of the pin in each repository.
    pins: [Option<u8>; 2],
    locations: [Option<u8>; 2],
    reclaims: [FileSet; 2],
    starts: [u8; 2],
    settled_below: [u8; 2],
    answers: [Option<Answer>; KEYS],
    lacks_edges: bool,
    lacks_audit: bool,
}

impl SmallState {
    pub(crate) fn after(past: Past) -> Self {
        if past == Past::Nothing {
            return Self::default();
        }
        let mut state = Self { blob: Some(1), generations: 1, lacks_edges: true, lacks_audit: true, ..Self::default() };
        state.locations[0] = Some(0);
        if past == Past::Image {
            state.images[0] = StoredImage::Active;
            state.pins[0] = Some(PIN);
        }
        state
    }

    fn is_ready(&self, safeguards: Safeguards) -> bool {
        !self.lacks_edges || !safeguards.has(Safeguard::EdgeRepair)
    }

    fn shows(&self, repo: usize, at: u8) -> bool {
        let is_kept = self.edges[repo] || self.pins[repo].is_some_and(|until| until > at);
        self.blob.is_some() && is_kept && !self.hidden[repo]
    }

    /// Never shortens a pin.
    fn pin(&mut self, repo: usize, until: u8) {
        self.pins[repo] = self.pins[repo].max(Some(until));
        self.hidden[repo] = false;
    }

    fn commit_blob(&mut self, node: usize, repo: usize, file: u8, at: u8) -> Answer {
        if self.blob.is_none() || self.locations[node].is_none() {
            if self.reclaims[node].has(file) {
                return Answer::Refused;
            }
            if self.blob.is_none() {
                self.generations += 1;
                self.blob = Some(self.generations);
            }
            self.locations[node] = Some(file);
        }
        self.pin(repo, at + PIN);
        Answer::Recorded { file: self.locations[node].unwrap_or(file) }
    }

    fn add_location(&mut self, node: usize, file: u8, generation: u8) -> Answer {
        if self.blob != Some(generation) {
            return Answer::NotRecorded;
        }
        if self.locations[node].is_none() && !self.reclaims[node].has(file) {
            self.locations[node] = Some(file);
        }
        if self.locations[node] == Some(file) { Answer::Done } else { Answer::NotRecorded }
    }

    fn delete_image(&mut self, safeguards: Safeguards, repo: usize, at: u8) -> Answer {
        if self.images[repo] != StoredImage::Active {
            return Answer::Refused;
        }
        if self.is_ready(safeguards) {
            self.images[repo] = StoredImage::Trashed { until: at + RESTORE_WINDOW };
            self.edges[repo] &= safeguards.has(Safeguard::TrashEdges);
        } else {
            self.images[repo] = StoredImage::Absent;
            self.end_edge(safeguards, repo, at + PIN);
        }
        Answer::Done
    }

    fn end_edge(&mut self, safeguards: Safeguards, repo: usize, pinned_until: u8) {
        if std::mem::take(&mut self.edges[repo]) && safeguards.has(Safeguard::PinRows) {
            self.pin(repo, pinned_until);
        }
    }

    /// Skips an image that was restored, and one that was deleted again, because its restore window lasts.
    fn forget_image(&mut self, safeguards: Safeguards, repo: usize, is_purge: bool, at: u8) -> Answer {
        if let StoredImage::Trashed { until } = self.images[repo]
            && (until <= at || is_purge)
        {
            self.images[repo] = StoredImage::Absent;
            let pin = if safeguards.has(Safeguard::PinsOfEndedImages) && !self.hidden[repo] { PIN } else { 0 };
            self.end_edge(safeguards, repo, at + pin);
            if is_purge {
                self.pins[repo] = self.pins[repo].map(|_| at);
            }
        }
        Answer::Done
    }

    fn delete_blob(&mut self, safeguards: Safeguards, repo: usize, at: u8) -> Answer {
        let is_listed = self.edges[repo] && self.images[repo] == StoredImage::Active;
        if is_listed || !self.shows(repo, at) {
            return Answer::Refused;
        }
        if !self.is_ready(safeguards) {
            self.pins[repo] = None;
            return Answer::Done;
        }
        self.hidden[repo] = self.edges[repo];
        self.pins[repo] = Some(at);
        self.collect(safeguards, at);
        Answer::Done
    }

    fn collect(&mut self, safeguards: Safeguards, at: u8) {
        if self.blob.is_none() {
            return;
        }
        let before = self.pins;
        for pin in &mut self.pins {
            *pin = pin.filter(|until| *until > at);
        }
        let looks_at_pins = safeguards.has(Safeguard::AllPins) || before == self.pins;
        let is_pinned = looks_at_pins && self.pins.iter().any(Option::is_some);
        let is_listed = safeguards.has(Safeguard::Edges) && self.edges.contains(&true);
        if (is_pinned || is_listed) && safeguards.has(Safeguard::Judgement) {
            return;
        }
        self.blob = None;
        for (location, reclaims) in self.locations.iter_mut().zip(&mut self.reclaims) {
            if let Some(file) = location.take()
                && safeguards.has(Safeguard::ReclaimRows)
            {
                reclaims.insert(file);
            }
        }
    }

    fn repair_edges(&mut self) {
        if std::mem::take(&mut self.lacks_edges) {
            for repo in 0..2 {
                let was_pushed = self.blob.is_some() && self.pins[repo].is_some();
                self.edges[repo] |= was_pushed && self.images[repo] == StoredImage::Active;
            }
        }
    }

    fn change(&mut self, safeguards: Safeguards, proposal: &ProposedStep, at: u8) -> Answer {
        let node = proposal.node;
        match proposal.step {
            Step::CommitBlob { repo, file } => return self.commit_blob(node, repo, file, at),
            Step::AddLocation { file, generation } => return self.add_location(node, file, generation),
            Step::DeleteImage { repo } => return self.delete_image(safeguards, repo, at),
            Step::DeleteBlob { repo } => return self.delete_blob(safeguards, repo, at),
            Step::ForgetImage { repo, is_purge } => return self.forget_image(safeguards, repo, is_purge, at),
            Step::MountBlob { repo } => {
                if !self.shows(1 - repo, at) && safeguards.has(Safeguard::MountedBlob) {
                    return Answer::Refused;
                }
                self.pin(repo, at + PIN);
            }
            Step::PutImage { repo } => {
                if !self.shows(repo, at) {
                    return Answer::Refused;
                }
                (self.images[repo], self.edges[repo]) = (StoredImage::Active, true);
            }
            Step::RestoreImage { repo } => match self.images[repo] {
                StoredImage::Trashed { until } if until > at => {
                    self.images[repo] = StoredImage::Active;
                    self.hidden[repo] = false;
                }
                _ => return Answer::Refused,
            },
            Step::Collect { ends_audit } => {
                self.collect(safeguards, at);
                self.lacks_audit &= !ends_audit;
            }
            Step::Unlinked { file } => self.reclaims[node].remove(file),
            Step::RepairEdges => self.repair_edges(),
            Step::StartNode => {}
        }
        Answer::Done
    }
}

impl Metadata for SmallState {
    fn apply(&mut self, safeguards: Safeguards, entry: &LogEntry) -> (Answer, bool) {
        let (before, proposal) = (*self, &entry.proposal);
        let (node, key) = (proposal.node, proposal.key.map(usize::from));
        let is_old_start = proposal.start < self.starts[node];
        if is_old_start && safeguards.has(Safeguard::Starts) {
            return (Answer::Refused, false);
        }
        if let Some(key) = key.filter(|_| safeguards.has(Safeguard::DedupeWindow)) {
            if !is_old_start && key < usize::from(self.settled_below[node]) {
                return (Answer::Refused, false);
            }
            if let Some(answer) = self.answers[key] {
                return (answer, false);
            }
        }
        if !is_old_start {
            self.starts[node] = proposal.start;
            self.settled_below[node] = self.settled_below[node].max(proposal.settled_below);
        }
        let answer = self.change(safeguards, proposal, entry.at);
        if let Some(key) = key {
            self.answers[key] = Some(answer);
        }
        (answer, *self != before)
    }

    fn generation(&self) -> Option<u8> {
        self.blob
    }

    fn refers(&self, repo: usize, at: u8) -> bool {
        self.edges[repo] || self.pins[repo].is_some_and(|until| until > at)
    }

    fn hides(&self, repo: usize) -> bool {
        self.hidden[repo]
    }

    fn image(&self, repo: usize, at: u8) -> ImageStatus {
        match self.images[repo] {
            StoredImage::Absent => ImageStatus::Absent,
            StoredImage::Active => ImageStatus::Active,
            StoredImage::Trashed { until } if until > at => ImageStatus::Restorable,
            StoredImage::Trashed { .. } => ImageStatus::Expired,
        }
    }

    fn location(&self, node: usize) -> Option<u8> {
        self.locations[node]
    }

    fn reclaims(&self, node: usize) -> FileSet {
        self.reclaims[node]
    }

    fn known_start(&self, node: usize) -> u8 {
        self.starts[node]
    }

    fn due(&self, safeguards: Safeguards, at: u8) -> Vec<Step> {
        let mut due: Vec<Step> = self.lacks_edges.then_some(Step::RepairEdges).into_iter().collect();
        if !self.is_ready(safeguards) {
            return due;
        }
        let expired = [0, 1].into_iter().filter(|repo| self.image(*repo, at) == ImageStatus::Expired);
        due.extend(expired.map(|repo| Step::ForgetImage { repo, is_purge: false }));
        if self.pins.iter().flatten().any(|until| *until <= at) {
            due.push(Step::Collect { ends_audit: false });
        }
        if self.lacks_audit && safeguards.has(Safeguard::Audit) {
            due.push(Step::Collect { ends_audit: true });
        }
        due
    }
}

impl SmallState {
    /// Whether the location of a copy was refused.
    pub(crate) fn has_refused_copy(&self) -> bool {
        self.answers.contains(&Some(Answer::NotRecorded))
    }

    /// Number of times that the blob came into being.
    pub(crate) fn generations(&self) -> u8 {
        self.generations
    }
}
