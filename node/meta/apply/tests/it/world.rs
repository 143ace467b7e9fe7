//! Clients, nodes, disks and time around the metadata.
//!
//! Node 0 leads: it takes all uploads, commits each entry and applies it immediately. Node 1 follows: it fetches
//! copies, and applies the log later or installs a snapshot. Proposals wait in a set, so they arrive late, in any
//! order, or twice.

use crate::metadata::{
    Answer, FileSet, ImageStatus, LogEntry, Metadata, ProposedStep, RESERVE, Safeguard, Safeguards, Step,
};

pub(crate) const LEADER: usize = 0;
const FOLLOWER: usize = 1;

/// Maximum number of entries that the follower lacks.
const MAX_LAG: usize = 2;

/// How often each event may still happen. This limits the number of states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Budget {
    pub(crate) ticks: u8,
    pub(crate) uploads: u8,
    /// HEAD requests for the blob.
    pub(crate) heads: u8,
    pub(crate) mounts: u8,
    pub(crate) puts: u8,
    /// Deletions of images.
    pub(crate) deletes: u8,
    pub(crate) blob_deletes: u8,
    pub(crate) restores: u8,
    pub(crate) purges: u8,
    /// Proposals that arrive twice.
    pub(crate) repeats: u8,
    /// Proposals that a node sends again, because it has no answer.
    pub(crate) retries: u8,
    pub(crate) crashes: u8,
    /// Snapshots that the follower installs.
    pub(crate) installs: u8,
    /// Copies that the follower fetches.
    pub(crate) fetches: u8,
    /// Removals of an unrecorded blob at the request of an operator.
    pub(crate) erases: u8,
}

impl Budget {
    /// Only time passes. This is sufficient for all pins and restore windows to end, one after the other.
    pub(crate) const NOTHING: Self = Self {
        ticks: 6,
        uploads: 0,
        heads: 0,
        mounts: 0,
        puts: 0,
        deletes: 0,
        blob_deletes: 0,
        restores: 0,
        purges: 0,
        repeats: 0,
        retries: 0,
        crashes: 0,
        installs: 0,
        fetches: 0,
        erases: 0,
    };

    /// How often clients may still request a step.
    fn requests(&mut self, step: Step) -> Option<&mut u8> {
        match step {
            Step::MountBlob { .. } => Some(&mut self.mounts),
            Step::PutImage { .. } => Some(&mut self.puts),
            Step::DeleteImage { .. } => Some(&mut self.deletes),
            Step::RestoreImage { .. } => Some(&mut self.restores),
            Step::ForgetImage { .. } => Some(&mut self.purges),
            Step::DeleteBlob { .. } => Some(&mut self.blob_deletes),
            _ => None,
        }
    }
}

/// An upload whose outcome its node does not know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct OpenUpload {
    repo: usize,
    file: u8,
    /// Key of the proposal; `None` after its timeout.
    key: Option<u8>,
}

/// A copy that a node fetches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Transfer {
    /// The node has read the generation of the blob, but has not stored the copy.
    Reading { generation: u8 },
    /// The node waits for the answer to its proposal.
    Complete { generation: u8, file: u8, key: u8 },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SimulatedNode<M> {
    pub(crate) state: M,
    /// Number of the current start.
    pub(crate) start: u8,
    /// The files on the disk.
    pub(crate) files: FileSet,
    /// The files that were on the disk at the current start.
    old_files: FileSet,
    pub(crate) upload: Option<OpenUpload>,
    pub(crate) transfer: Option<Transfer>,
    /// Files without a location that the node has to unlink. Used only without [`Safeguard::ReclaimRows`].
    pub(crate) dropped: FileSet,
}

impl<M: Metadata> SimulatedNode<M> {
    fn new(node: usize, state: M) -> Self {
        let files = state.location(node).into_iter().collect();
        let (old_files, dropped) = (FileSet::default(), FileSet::default());
        Self { state, start: 0, files, old_files, upload: None, transfer: None, dropped }
    }

    /// Whether no proposal of an earlier start can be applied any more, as far as the node knows.
    pub(crate) fn is_registered(&self, node: usize) -> bool {
        self.state.known_start(node) == self.start
    }

    /// Returns the files of earlier starts that the state does not know.
    pub(crate) fn unrecorded(&self, node: usize) -> FileSet {
        let (location, reclaims) = (self.state.location(node), self.state.reclaims(node));
        let is_unrecorded = |file: &u8| self.old_files.has(*file) && location != Some(*file) && !reclaims.has(*file);
        self.files.iter().filter(is_unrecorded).collect()
    }

    /// Returns the files that an operator's request removes. While a copy may still be recorded, there are none.
    fn erasable(&self) -> FileSet {
        if self.state.generation().is_some() || matches!(self.transfer, Some(Transfer::Complete { .. })) {
            return FileSet::default();
        }
        let protected = self.upload.map(|upload| upload.file);
        self.files.iter().filter(|file| Some(*file) != protected).collect()
    }

    fn remove(&mut self, files: FileSet) {
        files.iter().for_each(|file| self.files.remove(file));
    }

    /// Ends the upload or the transfer that waits for this answer. Returns the repository of the upload if the blob is
    /// committed.
    fn settle(&mut self, key: u8, answer: Answer) -> Option<usize> {
        if let Some(Transfer::Complete { file, key: awaited, .. }) = self.transfer
            && awaited == key
        {
            self.transfer = None;
            if answer != Answer::Done {
                self.files.remove(file);
            }
        }
        let upload = self.upload.take_if(|upload| upload.key == Some(key))?;
        if answer != (Answer::Recorded { file: upload.file }) {
            self.files.remove(upload.file);
        }
        matches!(answer, Answer::Recorded { .. }).then_some(upload.repo)
    }
}

/// What a client of a repository relies on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Client {
    /// Last moment at which the client may push an image with the blob, without another upload or HEAD.
    pub(crate) promised_until: Option<u8>,
    /// The client has pushed or restored the image.
    pub(crate) has_image: bool,
}

impl Client {
    fn finds_blob(&mut self, now: u8) {
        self.promised_until = Some(now + RESERVE);
    }
}

/// An event in the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Tick,
    Upload {
        repo: usize,
    },
    Head {
        node: usize,
        repo: usize,
    },
    /// A client's request, which the leader commits immediately.
    Request(Step),
    /// A proposal arrives.
    Commit(ProposedStep),
    /// A proposal arrives, and will arrive again.
    CommitTwice(ProposedStep),
    /// The follower applies the next entry.
    Apply,
    InstallSnapshot,
    /// The leader looks for expired content.
    Round,
    Unlink {
        node: usize,
        file: u8,
    },
    /// The proposal of the upload gets no answer in time.
    TimeOut,
    RetryUpload,
    /// The file of the upload is gone.
    AbandonUpload,
    Fetch,
    StoreCopy,
    RetryCopy,
    Crash {
        node: usize,
    },
    Register {
        node: usize,
    },
    /// A node removes the files of earlier starts that are unrecorded.
    Sweep {
        node: usize,
    },
    Erase {
        node: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct World<M> {
    pub(crate) now: u8,
    pub(crate) nodes: [SimulatedNode<M>; 2],
    /// The entries that the follower has not applied.
    pub(crate) log: Vec<LogEntry>,
    /// The proposals on their way to the leader, sorted.
    pub(crate) proposals: Vec<ProposedStep>,
    /// The client of each repository.
    pub(crate) clients: [Client; 2],
    pub(crate) budget: Budget,
    next_file: u8,
    next_key: u8,
}

impl<M: Metadata> World<M> {
    pub(crate) fn new(state: M, budget: Budget) -> Self {
        let client = |repo| Client { promised_until: None, has_image: state.image(repo, 0) == ImageStatus::Active };
        let clients = [client(0), client(1)];
        let next_file = state.location(LEADER).map_or(0, |file| file + 1);
        let nodes = [SimulatedNode::new(LEADER, state.clone()), SimulatedNode::new(FOLLOWER, state)];
        Self { now: 0, nodes, log: Vec::new(), proposals: Vec::new(), clients, budget, next_file, next_key: 0 }
    }

    /// Adds all events that can happen next.
    pub(crate) fn actions(&self, safeguards: Safeguards, actions: &mut Vec<Action>) {
        for repo in [0, 1] {
            self.add_requests(safeguards, repo, actions);
        }
        if self.has_room() {
            for proposal in &self.proposals {
                actions.push(Action::Commit(*proposal));
                if self.budget.repeats > 0 && proposal.key.is_some() {
                    actions.push(Action::CommitTwice(*proposal));
                }
            }
        }
        if !self.log.is_empty() {
            actions.push(Action::Apply);
            if self.budget.installs > 0 && self.nodes[FOLLOWER].transfer.is_none() {
                actions.push(Action::InstallSnapshot);
            }
        }
        if !self.new_tasks(safeguards).is_empty() {
            actions.push(Action::Round);
        }
        for node in [LEADER, FOLLOWER] {
            self.add_disk_actions(safeguards, node, actions);
            self.add_node_actions(node, actions);
        }
        if self.budget.ticks > 0 && self.log.iter().all(|entry| entry.at == self.now) {
            actions.push(Action::Tick);
        }
    }

    fn has_room(&self) -> bool {
        self.log.len() < MAX_LAG
    }

    fn is_proposed(&self, step: Step) -> bool {
        self.proposals.iter().any(|proposal| proposal.step == step)
    }

    /// Returns what the leader has to do and has not proposed yet.
    fn new_tasks(&self, safeguards: Safeguards) -> Vec<Step> {
        let mut tasks = self.nodes[LEADER].state.due(safeguards, self.now);
        tasks.retain(|step| !self.is_proposed(*step));
        tasks
    }

    fn add_requests(&self, safeguards: Safeguards, repo: usize, actions: &mut Vec<Action>) {
        let leader = &self.nodes[LEADER];
        let mut budget = self.budget;
        if budget.uploads > 0 && leader.upload.is_none() {
            actions.push(Action::Upload { repo });
        }
        if budget.heads > 0 {
            let nodes = [LEADER, FOLLOWER].into_iter().filter(|node| self.finds_blob(safeguards, *node, repo));
            actions.extend(nodes.map(|node| Action::Head { node, repo }));
        }
        if !self.has_room() {
            return;
        }
        let is_deleted = matches!(leader.state.image(repo, self.now), ImageStatus::Restorable | ImageStatus::Expired);
        let purge = is_deleted.then_some(Step::ForgetImage { repo, is_purge: true });
        let steps = [
            Step::MountBlob { repo },
            Step::PutImage { repo },
            Step::DeleteImage { repo },
            Step::RestoreImage { repo },
            Step::DeleteBlob { repo },
        ];
        let steps = steps.into_iter().chain(purge);
        let allowed = steps.filter(|step| budget.requests(*step).is_some_and(|left| *left > 0));
        actions.extend(allowed.map(Action::Request));
    }

    /// Whether HEAD finds the blob.
    fn finds_blob(&self, safeguards: Safeguards, node: usize, repo: usize) -> bool {
        // The follower may not know yet that a client has removed the blob.
        let is_removed = self.log.iter().any(|entry| match entry.proposal.step {
            Step::DeleteBlob { repo: other } | Step::ForgetImage { repo: other, is_purge: true } => other == repo,
            _ => false,
        });
        let reserve = if safeguards.has(Safeguard::Reserve) { RESERVE } else { 0 };
        let state = &self.nodes[node].state;
        let is_shown = state.generation().is_some() && state.refers(repo, self.now + reserve) && !state.hides(repo);
        !(is_removed && node == FOLLOWER) && is_shown
    }

    fn add_disk_actions(&self, safeguards: Safeguards, node: usize, actions: &mut Vec<Action>) {
        let own = &self.nodes[node];
        let protected = own.upload.filter(|_| safeguards.has(Safeguard::ProtectedFiles)).map(|upload| upload.file);
        let is_free = |file: &u8| Some(*file) != protected && !self.is_proposed(Step::Unlinked { file: *file });
        let unneeded = own.state.reclaims(node).iter().chain(own.dropped.iter()).filter(is_free);
        actions.extend(unneeded.map(|file| Action::Unlink { node, file }));
        if own.is_registered(node) {
            if !own.unrecorded(node).is_empty() {
                actions.push(Action::Sweep { node });
            }
            if self.budget.erases > 0 && !own.erasable().is_empty() {
                actions.push(Action::Erase { node });
            }
        }
    }

    fn add_node_actions(&self, node: usize, actions: &mut Vec<Action>) {
        let (own, budget) = (&self.nodes[node], &self.budget);
        match own.upload {
            Some(OpenUpload { key: Some(_), .. }) if budget.retries > 0 => actions.push(Action::TimeOut),
            Some(OpenUpload { key: None, file, .. }) if !own.files.has(file) => actions.push(Action::AbandonUpload),
            Some(OpenUpload { key: None, .. }) if budget.retries > 0 => actions.push(Action::RetryUpload),
            _ => {}
        }
        let lacks_copy = own.state.generation().is_some() && own.state.location(node).is_none();
        match own.transfer {
            None if node == FOLLOWER && budget.fetches > 0 && lacks_copy => actions.push(Action::Fetch),
            Some(Transfer::Reading { .. }) => actions.push(Action::StoreCopy),
            Some(Transfer::Complete { .. }) if budget.retries > 0 => actions.push(Action::RetryCopy),
            _ => {}
        }
        if budget.crashes > 0 {
            actions.push(Action::Crash { node });
        }
        if self.nodes[LEADER].state.known_start(node) < own.start && self.has_room() {
            actions.push(Action::Register { node });
        }
    }

    /// Lets an event happen. Returns false if it is a request that the leader refuses.
    pub(crate) fn step(&mut self, safeguards: Safeguards, action: Action) -> bool {
        match action {
            Action::Tick => {
                self.budget.ticks -= 1;
                self.now += 1;
            }
            Action::Upload { repo } => self.upload(repo),
            Action::Head { repo, .. } => {
                self.budget.heads -= 1;
                self.clients[repo].finds_blob(self.now);
            }
            Action::Request(step) => {
                if let Some(left) = self.budget.requests(step) {
                    *left -= 1;
                }
                return self.commit(safeguards, self.proposal(LEADER, None, step)) == Answer::Done;
            }
            Action::Commit(proposal) => {
                self.proposals.retain(|waiting| *waiting != proposal);
                self.commit(safeguards, proposal);
            }
            Action::CommitTwice(proposal) => {
                self.budget.repeats -= 1;
                self.commit(safeguards, proposal);
            }
            Action::Apply => {
                let entry = self.log.remove(0);
                self.apply(safeguards, FOLLOWER, &entry);
            }
            Action::InstallSnapshot => {
                self.budget.installs -= 1;
                self.log.clear();
                self.nodes[FOLLOWER].state = self.nodes[LEADER].state.clone();
            }
            Action::Round => self.round(safeguards),
            Action::Unlink { node, file } => self.unlink(safeguards, node, file),
            Action::TimeOut | Action::RetryUpload | Action::AbandonUpload => self.continue_upload(action),
            Action::Fetch | Action::StoreCopy | Action::RetryCopy => self.continue_transfer(),
            Action::Crash { node } => self.crash(node),
            Action::Register { node } => {
                self.commit(safeguards, self.proposal(node, None, Step::StartNode));
            }
            Action::Sweep { node } => {
                let files = self.nodes[node].unrecorded(node);
                self.nodes[node].remove(files);
            }
            Action::Erase { node } => {
                self.budget.erases -= 1;
                let files = self.nodes[node].erasable();
                self.nodes[node].remove(files);
            }
        }
        true
    }

    /// Returns a proposal of a node. It settles all earlier ones that the node does not wait for.
    fn proposal(&self, node: usize, key: Option<u8>, step: Step) -> ProposedStep {
        let SimulatedNode { start, upload, transfer, .. } = &self.nodes[node];
        let copy = match transfer {
            Some(Transfer::Complete { key, .. }) => Some(*key),
            _ => None,
        };
        let open = upload.and_then(|upload| upload.key).into_iter().chain(copy);
        ProposedStep { node, start: *start, key, settled_below: open.fold(self.next_key, u8::min), step }
    }

    fn propose(&mut self, node: usize, key: Option<u8>, step: Step) {
        let proposal = self.proposal(node, key, step);
        if let Err(position) = self.proposals.binary_search(&proposal) {
            self.proposals.insert(position, proposal);
        }
    }

    fn new_key(&mut self) -> u8 {
        self.next_key += 1;
        self.next_key - 1
    }

    fn new_file(&mut self, node: usize) -> u8 {
        self.next_file += 1;
        self.nodes[node].files.insert(self.next_file - 1);
        self.next_file - 1
    }

    fn commit(&mut self, safeguards: Safeguards, proposal: ProposedStep) -> Answer {
        let entry = LogEntry { proposal, at: self.now };
        let (answer, has_changed) = self.apply(safeguards, LEADER, &entry);
        if has_changed || proposal.node == FOLLOWER {
            self.log.push(entry);
        }
        if answer == Answer::Done {
            match proposal.step {
                Step::MountBlob { repo } => self.clients[repo].finds_blob(self.now),
                Step::PutImage { repo } | Step::RestoreImage { repo } => self.clients[repo].has_image = true,
                Step::DeleteImage { repo } => self.clients[repo].has_image = false,
                Step::DeleteBlob { repo } | Step::ForgetImage { repo, is_purge: true } => {
                    self.clients[repo] = Client::default();
                }
                _ => {}
            }
        }
        answer
    }

    /// Applies an entry on a node. If the node has proposed it, the node learns the outcome.
    fn apply(&mut self, safeguards: Safeguards, node: usize, entry: &LogEntry) -> (Answer, bool) {
        let own = &mut self.nodes[node];
        let before = own.state.location(node);
        let (answer, has_changed) = own.state.apply(safeguards, entry);
        if let Some(file) = before
            && own.state.location(node).is_none()
            && !safeguards.has(Safeguard::ReclaimRows)
        {
            own.dropped.insert(file);
        }
        let key = entry.proposal.key.filter(|_| entry.proposal.node == node);
        if let Some(repo) = key.and_then(|key| own.settle(key, answer)) {
            self.clients[repo].finds_blob(self.now);
        }
        (answer, has_changed)
    }

    fn upload(&mut self, repo: usize) {
        self.budget.uploads -= 1;
        let (file, key) = (self.new_file(LEADER), self.new_key());
        self.nodes[LEADER].upload = Some(OpenUpload { repo, file, key: Some(key) });
        self.propose(LEADER, Some(key), Step::CommitBlob { repo, file });
    }

    fn continue_upload(&mut self, action: Action) {
        let Some(OpenUpload { repo, file, .. }) = self.nodes[LEADER].upload.take() else { return };
        if action == Action::TimeOut {
            self.nodes[LEADER].upload = Some(OpenUpload { repo, file, key: None });
        } else if action == Action::RetryUpload {
            self.budget.retries -= 1;
            let key = self.new_key();
            self.nodes[LEADER].upload = Some(OpenUpload { repo, file, key: Some(key) });
            self.propose(LEADER, Some(key), Step::CommitBlob { repo, file });
        }
    }

    fn continue_transfer(&mut self) {
        let (generation, file) = match self.nodes[FOLLOWER].transfer {
            None => {
                self.budget.fetches -= 1;
                let generation = self.nodes[FOLLOWER].state.generation();
                self.nodes[FOLLOWER].transfer = generation.map(|generation| Transfer::Reading { generation });
                return;
            }
            Some(Transfer::Reading { generation }) => (generation, self.new_file(FOLLOWER)),
            Some(Transfer::Complete { generation, file, .. }) => {
                self.budget.retries -= 1;
                (generation, file)
            }
        };
        let key = self.new_key();
        self.nodes[FOLLOWER].transfer = Some(Transfer::Complete { generation, file, key });
        self.propose(FOLLOWER, Some(key), Step::AddLocation { file, generation });
    }

    fn round(&mut self, safeguards: Safeguards) {
        for step in self.new_tasks(safeguards) {
            self.propose(LEADER, None, step);
            if !safeguards.has(Safeguard::AppliedCollection) && matches!(step, Step::Collect { .. }) {
                self.nodes[LEADER].files = FileSet::default();
            }
        }
    }

    fn unlink(&mut self, safeguards: Safeguards, node: usize, file: u8) {
        let own = &mut self.nodes[node];
        own.dropped.remove(file);
        if safeguards.has(Safeguard::FileIds) {
            own.files.remove(file);
        } else {
            own.files = FileSet::default();
        }
        if safeguards.has(Safeguard::ReclaimRows) {
            self.propose(node, None, Step::Unlinked { file });
        }
    }

    fn crash(&mut self, node: usize) {
        self.budget.crashes -= 1;
        let own = &mut self.nodes[node];
        own.start += 1;
        own.old_files = own.files;
        (own.upload, own.transfer, own.dropped) = (None, None, FileSet::default());
    }
}
