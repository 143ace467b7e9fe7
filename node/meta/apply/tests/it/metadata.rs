//! The replicated metadata: one blob, and two repositories with one image each that lists it. All times are in ticks.

/// How long an upload, or the end of an image, pins the blob.
pub(crate) const PIN: u8 = 3;

/// For how long a client may rely on the blob after HEAD has found it.
pub(crate) const RESERVE: u8 = 1;

/// How long a deleted image can be restored.
pub(crate) const RESTORE_WINDOW: u8 = 2;

/// A safeguard of the design. The tests remove one at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Safeguard {
    /// A blob with an edge is not collected.
    Edges,
    /// A blob with a pin in another repository is not collected.
    AllPins,
    /// The apply judges again. Otherwise the state that the proposer has read decides.
    Judgement,
    /// Nothing is collected before the manifests of the first release have their edges.
    EdgeRepair,
    /// Images in the trash keep their edges.
    TrashEdges,
    /// The end of an image pins its blob.
    PinsOfEndedImages,
    /// HEAD finds a blob only if its pin lasts long enough.
    Reserve,
    /// A node unlinks a file by its id, not by its digest.
    FileIds,
    /// A node unlinks a file only after it has applied the collection.
    AppliedCollection,
    /// Proposals of an earlier start of a node are refused.
    Starts,
    /// Repeated proposals have no effect.
    DedupeWindow,
    /// A blob is mounted only if the other repository still shows it.
    MountedBlob,
    /// A file stays on the disk until its upload has an outcome.
    ProtectedFiles,
    /// Rows list the files to unlink. Otherwise nodes act on the entries that they apply.
    ReclaimRows,
    /// A repository that gives up a blob leaves a pin row, even if its time is over.
    PinRows,
    /// All blobs are checked once, because the first release leaves some without a pin row.
    Audit,
}

/// All safeguards except at most one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Safeguards {
    pub(crate) without: Option<Safeguard>,
}

impl Safeguards {
    pub(crate) const ALL: Self = Self { without: None };

    pub(crate) fn has(self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }
}

/// A set of files. Each file has its own number, on whichever node it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct FileSet(u16);

impl FileSet {
    pub(crate) fn has(self, file: u8) -> bool {
        (self.0 >> file) & 1 == 1
    }

    pub(crate) fn insert(&mut self, file: u8) {
        self.0 |= 1 << file;
    }

    pub(crate) fn remove(&mut self, file: u8) {
        self.0 &= !(1 << file);
    }

    pub(crate) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = u8> {
        (0..16).filter(move |file| self.has(*file))
    }
}

impl FromIterator<u8> for FileSet {
    fn from_iter<T: IntoIterator<Item = u8>>(files: T) -> Self {
        let mut set = Self::default();
        files.into_iter().for_each(|file| set.insert(file));
        set
    }
}

/// What has happened before the test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Past {
    /// The cluster is new.
    Nothing,
    /// The first release has left a blob in the first repository that nothing keeps, not even a pin that is over.
    LostBlob,
    /// The first release has stored an image in the first repository, but no edge to its blob.
    Image,
}

/// A change of the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) enum Step {
    /// Completes an upload to a repository.
    CommitBlob {
        repo: usize,
        file: u8,
    },
    /// Records a copy of the blob, which had this generation when its transfer began.
    AddLocation {
        file: u8,
        generation: u8,
    },
    /// Confirms that a node has unlinked a file.
    Unlinked {
        file: u8,
    },
    /// Registers a start of a node.
    StartNode,
    /// Shows the blob in a repository, because the other one shows it.
    MountBlob {
        repo: usize,
    },
    PutImage {
        repo: usize,
    },
    DeleteImage {
        repo: usize,
    },
    RestoreImage {
        repo: usize,
    },
    /// Removes an image from the trash permanently.
    ForgetImage {
        repo: usize,
        is_purge: bool,
    },
    /// Deletes the blob from a repository.
    DeleteBlob {
        repo: usize,
    },
    Collect {
        ends_audit: bool,
    },
    /// Adds the edges that the first release has omitted.
    RepairEdges,
}

/// A proposal of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ProposedStep {
    pub(crate) node: usize,
    /// Number of the node's start, from 0.
    pub(crate) start: u8,
    /// Key by which a repetition is recognized. Steps that can be repeated without harm have none.
    pub(crate) key: Option<u8>,
    /// The node waits for no proposal with a lower key.
    pub(crate) settled_below: u8,
    pub(crate) step: Step,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct LogEntry {
    pub(crate) proposal: ProposedStep,
    pub(crate) at: u8,
}

/// The outcome of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Answer {
    Done,
    /// The blob is committed, and this is its file on the node of the upload.
    Recorded {
        file: u8,
    },
    /// The location of a copy was refused.
    NotRecorded,
    Refused,
}

/// The image of a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImageStatus {
    Absent,
    Active,
    /// In the trash, within its restore window.
    Restorable,
    /// In the trash, after its restore window.
    Expired,
}

/// The metadata as one node has applied them.
pub(crate) trait Metadata: Clone {
    /// Applies an entry. Also returns whether it has changed anything.
    fn apply(&mut self, safeguards: Safeguards, entry: &LogEntry) -> (Answer, bool);

    /// Generation of the blob, if it has a row.
    fn generation(&self) -> Option<u8>;

    /// Whether a repository keeps the blob at a time, by an edge or by a pin that lasts.
    fn refers(&self, repo: usize, at: u8) -> bool;

    /// Whether a repository keeps a deleted blob only for its trash.
    fn hides(&self, repo: usize) -> bool;

    fn image(&self, repo: usize, at: u8) -> ImageStatus;

    /// The file of the blob on a node.
    fn location(&self, node: usize) -> Option<u8>;

    /// The files that a node has to unlink.
    fn reclaims(&self, node: usize) -> FileSet;

    /// The latest start of a node of which a proposal was applied.
    fn known_start(&self, node: usize) -> u8;

    /// What the next round of the leader proposes.
    fn due(&self, safeguards: Safeguards, at: u8) -> Vec<Step>;
}
